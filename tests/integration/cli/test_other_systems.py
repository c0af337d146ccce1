"""On a system without epoll or eventfd, the programs print one line."""

import subprocess
import sys

import pytest


@pytest.mark.parametrize(("missing", "command"), [("select.epoll", "gossip agent"), ("os.eventfd", "lb run")])
def test_a_system_other_than_linux_gets_one_line(missing, command):
    module, subcommand = command.split()
    script = f"import os, runpy, select; del {missing}; runpy.run_module({module!r}, run_name='__main__')"
    words = [sys.executable, "-c", script, subcommand, "--bind=127.0.0.1:0"]
    done = subprocess.run(words, capture_output=True, text=True, timeout=30, check=False)
    assert (done.returncode, done.stderr.count("\n")) == (2, 1), done.stderr
    assert "run the program on Linux" in done.stderr
