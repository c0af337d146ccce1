"""Which process trees end when the agent exits."""

import signal

import pytest

from gossip.run.container import is_main_process
from gossip.run.recipients import Process

AGENT = 20


def process(pid, parent, command, *, traps=None, ignores=None, session=1):
    caught, ignored = (1 << (number - 1) if number else 0 for number in (traps, ignores))
    return Process(pid, parent, command.split(), caught, ignored, session=session)


def agent(parent=1, **details):
    return process(AGENT, parent, "python3 -m gossip agent", **details)


SCRIPT = process(1, 0, "/bin/sh /entrypoint.sh")
TRAPPING_SCRIPT = process(1, 0, "/bin/bash /entrypoint.sh", traps=signal.SIGTERM)
TINI = process(1, 0, "/sbin/docker-init -- command")
ENDING = {
    "script": [SCRIPT, agent()],
    "script that forwards the stop": [TRAPPING_SCRIPT, process(7, 1, "nginx"), agent(ignores=signal.SIGQUIT)],
    "tini with an adopted orphan": [TINI, agent(), process(30, 1, "sleep 9")],
    "dumb-init and a script": [
        process(1, 0, "dumb-init sh start"),
        process(7, 1, "sh start", session=7),
        agent(7, session=7),
    ],
}
CONTINUING = {
    "systemd": [process(1, 0, "/sbin/init"), agent()],
    "script under systemd": [process(1, 0, "/sbin/init"), process(7, 1, "sh start"), agent(7)],
    "supervisor under tini": [TINI, process(7, 1, "python3 supervisord"), agent(7)],
    "interactive shell": [process(1, 0, "bash", traps=signal.SIGTERM, ignores=signal.SIGTSTP), agent()],
    "background job of a script": [SCRIPT, agent(ignores=signal.SIGQUIT)],
    "orphan under tini": [TINI, process(7, 1, "sleep infinity"), agent()],
    "orphan under a script": [TRAPPING_SCRIPT, agent(session=12)],
    "docker exec": [TINI],
    "no /proc": [],
}


@pytest.mark.parametrize("name", ENDING)
def test_container_ends_with_an_agent_that_is_under_wrappers_only(name):
    assert is_main_process(ENDING[name], AGENT)


@pytest.mark.parametrize("name", CONTINUING)
def test_other_first_processes_continue_without_the_agent(name):
    assert not is_main_process(CONTINUING[name], AGENT)
