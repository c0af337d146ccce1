"""Tests that send signals must also pass when the suite is started by `make test &`, nohup or cron."""

import signal
import subprocess
import sys

import pytest


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGHUP], ids=lambda number: number.name)
def test_signal_terminates_a_child_process(number):
    with subprocess.Popen(["sleep", "20"]) as child:
        child.send_signal(number)
        assert child.wait(30) == -number


@pytest.mark.system
def test_signals_reach_child_processes_when_pytest_starts_with_them_ignored():
    test = f"{__file__}::{test_signal_terminates_a_child_process.__name__}"
    command = ("sh", "-c", 'trap "" INT HUP; exec "$@"', "-", sys.executable, "-m", "pytest", "-q", test)
    result = subprocess.run(command, capture_output=True, text=True, timeout=100, check=False)
    assert result.returncode == 0, result.stdout
