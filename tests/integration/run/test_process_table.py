"""What the parent and the agent learn from /proc."""

import os
import socket
import subprocess
import sys

import pytest

from gossip.run.process_table import is_running, may_own_socket, owner_of, read_processes
from tests.integration.run.harness import WITHOUT_CAPABILITIES
from tests.support.waiting import Retry


def test_process_has_its_pipes_and_sockets_until_it_exits():
    with socket.socket() as given, socket.socket() as other:
        own, foreign = (str(os.fstat(each.fileno()).st_ino) for each in (given, other))
        command = ["sh", "-c", "echo >&2; read line"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=given, stderr=subprocess.PIPE) as shell:
            shell.stderr.readline()
            for attempt in Retry():  # the shell undoes its redirection after the line
                with attempt:
                    (process,) = read_processes(shell.pid)
                    assert process.input_pipe == f"pipe:[{os.fstat(shell.stdin.fileno()).st_ino}]"
                    assert process.output_pipe == ""
            assert may_own_socket(shell.pid, [foreign, own])
            assert not may_own_socket(shell.pid, [foreign])
            shell.kill()
            os.waitid(os.P_PID, shell.pid, os.WEXITED | os.WNOWAIT)
            assert not is_running(shell.pid)
    assert read_processes(shell.pid) == []
    with pytest.raises(ProcessLookupError):
        owner_of(shell.pid)


@pytest.mark.needs("root", "setpriv")
def test_only_a_live_process_that_hides_its_files_may_own_any_socket():
    code = """import os, signal, subprocess
from gossip.run.process_table import may_own_socket, read_processes
like_gosu = subprocess.Popen("cat", stdin=-1, stdout=-1, bufsize=0, user=1001, group=1002)
like_gosu.stdin.write(b"x")
like_gosu.stdout.read(1)
assert not may_own_socket(like_gosu.pid, ["0"])
like_gosu.communicate()
if (hiding := os.fork()) == 0:
    os.setuid(1001)
    signal.raise_signal(signal.SIGSTOP)
    os._exit(0)
os.waitpid(hiding, os.WUNTRACED)
try:
    assert may_own_socket(hiding, ["0"])
finally:
    os.kill(hiding, signal.SIGCONT)
os.waitid(os.P_PID, hiding, os.WEXITED | os.WNOWAIT)
assert not may_own_socket(hiding, ["0"])
assert len(read_processes(os.getpid())) == 2, "no reader remains as a zombie"
"""
    subprocess.run([*WITHOUT_CAPABILITIES, sys.executable, "-c", code], check=True, timeout=60)
