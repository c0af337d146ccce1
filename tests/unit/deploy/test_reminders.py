"""A command that waits says every 15 s what it waits for."""

from queue import SimpleQueue

import pytest

from gossip.deploy.deploy import deploy
from gossip.deploy.host import AgentLostError
from gossip.deploy.outcome import RolloutError
from gossip.deploy.ready import ready
from gossip.deploy_host import reminder
from gossip.deploy_host.real_host import RealHost
from gossip.drain.hold_query import Question, Report, Verdict
from tests.support.waiting import TIMEOUT
from tests.unit.deploy.virtual_host import VirtualHost, hold


def wait_after_15_seconds(host, procedure=deploy, **options):
    seen = []
    host.at(15, lambda: seen.append(host.wait))
    try:
        host.run(procedure, **options)
    except (RolloutError, AgentLostError):
        assert procedure is ready
    return seen[0]


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"command_time": 20}, "run: still waiting for the command to exit"),
        (
            {"leftover_time": 20, "replaces": set()},
            "run: still waiting for the processes that the command has left behind",
        ),
        ({"broken": {80}}, "check: still waiting for web to pass its check (refused)"),
        (
            {"response_times": {80: 9}},
            "check: still waiting for web to pass its check (no response from 10.0.0.1:80 yet)",
        ),
        ({}, "soak: still waiting for the end of the soak, in 17 s"),
    ],
)
def test_deploy_names_its_own_step(changes, text):
    host = VirtualHost()
    vars(host).update(changes)
    assert wait_after_15_seconds(host, check=("/",), soak=30).startswith(text.removesuffix("7 s"))


@pytest.mark.parametrize(
    ("question", "report", "text"),
    [
        (Question.TURN, Report(Verdict.QUEUED, "behind web-2"), "turn: still waiting for lb: behind web-2"),
        (
            Question.DRAIN,
            Report(Verdict.BUSY, requests=2),
            "drain: still waiting for lb: 2 requests in flight",
        ),
        (Question.USE, None, "check: still waiting for lb: no response"),
    ],
)
def test_deploy_names_the_load_balancer(question, report, text):
    host = VirtualHost()
    host.reports[question] = report
    assert wait_after_15_seconds(host, turn_timeout=30) == text


def test_deploy_names_an_earlier_deploy_of_its_host():
    host = VirtualHost()
    host.set_hold(hold("running"))
    text = wait_after_15_seconds(host, turn_timeout=30)
    assert text == "turn: still waiting for deploy other of web on this host"


def test_deploy_names_a_drain_that_its_command_has_begun():
    host = VirtualHost()
    host.on_command = lambda: host.set_hold(hold("running", kind="drain", since=2_000_000))
    assert "still waiting for the end of a drain (web is drained" in wait_after_15_seconds(host)


def test_deploy_names_a_service_that_its_command_has_withdrawn():
    host = VirtualHost()
    host.on_command = lambda: host.tags.pop("out.web")
    assert wait_after_15_seconds(host).endswith("web (the agent does not advertise this service)")


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"is_agent_up": False}, "still waiting for this host's agent (the agent does not respond)"),
        ({"others": {}}, "start: still waiting for the cluster (this agent has not joined"),
        ({"tags": {}}, "check: still waiting for the services (this agent advertises no service"),
    ],
)
def test_ready_names_what_is_missing(changes, text):
    host = VirtualHost()
    vars(host).update(changes)
    assert wait_after_15_seconds(host, ready, up_timeout=30).startswith(text)


def test_host_repeats_the_wait_while_the_command_blocks_and_not_afterwards(monkeypatch):
    assert reminder.INTERVAL == 15
    monkeypatch.setattr(reminder, "INTERVAL", 0.01)
    lines = SimpleQueue()
    host = RealHost(("", ""), "x", lines.put, None)

    async def block():
        host.note_wait("still waiting")
        return [lines.get(timeout=TIMEOUT) for _ in range(2)]

    assert all(line.endswith("s  still waiting") for line in host.run(block()))
    assert not host._reminder._thread.is_alive()
