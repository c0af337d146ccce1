"""Tests that interrupt a program pass as well in a run that `make test &`, nohup or cron started."""

import signal
import subprocess
import sys


def test_child_is_ended_by_an_interrupt():
    child = subprocess.Popen(["sleep", "60"])
    child.send_signal(signal.SIGINT)
    assert child.wait(30) == -signal.SIGINT


def test_the_same_in_a_run_that_was_started_with_interrupts_ignored():
    claim = f"{__file__}::{test_child_is_ended_by_an_interrupt.__name__}"
    run = ("sh", "-c", 'trap "" INT; exec "$@"', "-", sys.executable, "-m", "pytest", "-q", claim)
    done = subprocess.run(run, capture_output=True, text=True, timeout=100, check=False)
    assert done.returncode == 0, done.stdout
