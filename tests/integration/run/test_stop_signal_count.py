"""The application gets its stop signal once, because many servers abort their requests at the second one.

The kernel merges two pending SIGTERMs, which would hide a duplicate. It queues real-time signals, and
delivers those with lower numbers first. So these tests stop the application with one such signal, and end it
with the next one.
"""

import os
import shlex
import signal
import sys

import pytest

from tests.support.waiting import eventually

STOP, END = signal.SIGRTMIN + 1, signal.SIGRTMIN + 2
COUNTER = f"""
import signal
signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
print("started")
while (number := signal.sigwait(signal.valid_signals())) != {END}:
    print("got", "stop" if number == {STOP} else int(number))
"""
APPLICATION = (sys.executable, "-ISuc", COUNTER)


@pytest.fixture(autouse=True)
def _real_time_stop_signal(parent):
    parent.variables |= {"GOSSIP_STOP_SIGNAL": str(STOP), "GOSSIP_LEAVE_TIMEOUT": "60s"}


def signals_until_exit(parent) -> list[str]:
    parent.wait_for("got stop")
    parent.signal(END)
    parent.wait()
    return parent.signals


@pytest.mark.parametrize(
    ("shell", "script"),
    [
        ("sh", "exec {}"),
        ("sh", "true && {}; echo next"),
        ("sh", "{} | cat"),
        ("bash", "trap true EXIT; {}; echo next"),
    ],
)
def test_application_under_a_shell_gets_one_stop_signal(parent, shell, script):
    parent.start(shell, "-c", script.format(shlex.join(APPLICATION)))
    parent.wait_for("started")
    parent.signal(STOP)
    assert signals_until_exit(parent) == ["stop"]


@pytest.mark.parametrize("agents_signal", [signal.SIGCONT, signal.SIGKILL], ids=["leaves", "is killed"])
def test_stop_signals_during_the_leave_reach_the_application_as_one(parent, agents_signal):
    del parent.variables["GOSSIP_SERVICES"]
    parent.start(*APPLICATION)
    parent.wait_for_agent()
    eventually(parent.members, what="the agent runs")
    agent = parent.agent_pid
    os.kill(agent, signal.SIGSTOP)
    for _ in range(3):
        parent.signal(STOP)
    parent.signal(END + 1)  # the parent passes it on after it has handled the stop signals
    parent.wait_for(f"got {END + 1}")
    os.kill(agent, agents_signal)
    assert signals_until_exit(parent) == [str(END + 1), "stop"]


def test_signal_to_the_process_group_reaches_the_application_once(parent):
    parent.start(*APPLICATION)
    parent.wait_for("started")
    os.killpg(parent.process.pid, STOP)
    assert signals_until_exit(parent) == ["stop"]
