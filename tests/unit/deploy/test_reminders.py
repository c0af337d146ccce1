"""A command that waits says every 15 s what it waits for."""

from queue import SimpleQueue

import pytest

from gossip.deploy.deploy import deploy
from gossip.deploy.host import AgentLostError
from gossip.deploy.outcome import RolloutError
from gossip.deploy.ready import ready
from gossip.deploy_host import reminder
from gossip.deploy_host.real_host import RealHost
from gossip.drain.hold_query import Counters, Question, Report, Verdict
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
            {"response_times": {80: 19}},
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


def test_deploy_names_no_load_balancer_that_agrees_at_once():
    host, waits = VirtualHost(), []
    host.note_wait = waits.append
    host.run(deploy)
    assert set(waits) == {
        "turn: still waiting for the running release of web to respond to GET /",
        "run: still waiting for the command to exit",
        "check: still waiting for web to pass its check (no response from 10.0.0.1:80 yet)",
    }


def test_deploy_names_the_running_release():
    host, seen = VirtualHost(), []
    host.response_times = {80: 9}
    host.at(5, lambda: seen.append(host.wait))
    host.run(deploy)
    assert seen == ["turn: still waiting for the running release of web to respond to GET /"]


def test_soak_that_has_outlasted_its_time_names_the_responses():
    host = VirtualHost()
    host.reports[Question.USE] = lambda _: Report(
        Verdict.YES, counters={"web": Counters(0, 0, int(host.time))}
    )
    assert wait_after_15_seconds(host, soak=5) == "soak: still waiting for more responses"


def test_deploy_names_an_earlier_deploy_of_its_host():
    host = VirtualHost()
    host.set_hold(hold("running"))
    text = wait_after_15_seconds(host, turn_timeout=30)
    assert text == "turn: still waiting for deploy other of web on this host"
    assert "turn: this host: waiting for deploy other of web" in host.lines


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


class Clock:
    """Stands for the time and for the event that ends the reminder. `actions` happen at their seconds."""

    def __init__(self, actions):
        self.now, self.actions = 1000.0, actions

    def monotonic(self):
        return self.now

    def wait(self, seconds):
        for _ in range(round(seconds)):
            self.now += 1
            self.actions.get(self.now - 1000, int)()
        return self.now > 1080


def test_reminder_comes_15_seconds_after_the_last_line_and_only_with_a_text(monkeypatch):
    shown = []
    clock = Clock({20: lambda: host.note_wait("still waiting"), 50: lambda: host.log("progress")})
    monkeypatch.setattr(reminder, "time", clock)
    monkeypatch.setattr(reminder, "Event", lambda: clock)
    host = RealHost(("", ""), "x", lambda line: shown.append((clock.now - 1000, line.split()[-1])), None)
    host._reminder._run()
    assert shown == [(30, "waiting"), (45, "waiting"), (50, "progress"), (65, "waiting"), (80, "waiting")]


def test_host_repeats_the_wait_while_the_command_blocks_and_not_afterwards(monkeypatch):
    monkeypatch.setattr(reminder, "INTERVAL", 0.01)
    lines = SimpleQueue()
    host = RealHost(("", ""), "x", lines.put, None)

    async def block():
        host.note_wait("still waiting")
        return [lines.get(timeout=TIMEOUT) for _ in range(2)]

    assert all(line.endswith("s  still waiting") for line in host.run(block()))
    assert not host._reminder._thread.is_alive()
