"""Each duration flag of the deploy commands ends its own waits. A new flag needs a row.

The real command line runs on a `VirtualHost`, so no test waits.
"""

from functools import partial

import pytest
import trio

from gossip.cli.commands.deploy import cancel, deploy, drain, undrain
from gossip.cli.commands.ready import admit, ready
from gossip.deploy_host.real_host import run_blocking
from gossip.drain.hold_query import Counters, Question, Report, Verdict
from gossip.drain.holds import Kind
from gossip.errors import CommandFailedError
from tests.integration.agent.harness import running
from tests.support.real_haproxy import HOST, free_port
from tests.unit.deploy.virtual_host import WEB, YES, VirtualHost, hold

COMMANDS = {command.name: command for command in (deploy, cancel, drain, undrain, ready, admit)}
SECONDS = {"--turn-timeout": 85, "--drain-timeout": 45, "--up-timeout": 70, "--wait": 35, "--soak": 20}
SLACK = 7
"""Virtual seconds for the other steps of a command. The values differ by more, also from the defaults."""


class Host(VirtualHost):
    """A host whose load balancer takes half a second for each response, which keeps the polls few."""

    def handle_signals(self):
        """Leave the signals to pytest."""

    def require_permission(self):
        """Allow every change."""

    def run(self, procedure):
        return run_blocking(procedure)

    async def query(self, *arguments):
        await self.sleep(0.5)
        return await super().query(*arguments)


def responds(question, verdict, host, since_phase=None, **details):
    def report(_):
        return YES if since_phase and since_phase not in host.events else Report(verdict, **details)

    host.reports[question] = report


def drains_itself(host):
    host.on_command = lambda: host.set_hold(hold("running", kind=Kind.DRAIN, since=10**9))


def serves(host):
    def report(_):
        count = int(100 * host.time)
        return Report(Verdict.YES, has_http_check=True, counters={"web": Counters(count, 0, count, 0)})

    host.reports[Question.USE] = report


QUEUE = {
    "another host deploys": partial(responds, Question.TURN, Verdict.QUEUED, ahead=1),
    "this host deploys": lambda host: host.set_hold(hold("running")),
}
START = {"turn is not confirmed": partial(responds, Question.TURN, Verdict.PENDING)}
DRAIN = {
    "drain is not confirmed": partial(responds, Question.DRAIN, Verdict.PENDING),
    "server is needed": partial(responds, Question.DRAIN, Verdict.NEEDED),
    "hold is not confirmed": partial(responds, Question.DRAIN, Verdict.PENDING, since_phase="running"),
}
REQUESTS = {
    "requests stay open": partial(responds, Question.DRAIN, Verdict.BUSY),
    "late requests stay open": partial(responds, Question.DRAIN, Verdict.BUSY, since_phase="running"),
}
UP = {
    "port is closed": lambda host: host.broken.add(80),
    "use is not confirmed": partial(responds, Question.USE, Verdict.PENDING),
    "health check fails": partial(responds, Question.USE, Verdict.UNHEALTHY),
}
SOAK = {"release works": serves}
ROWS = [
    ("deploy", "--turn-timeout", QUEUE, 124),
    ("deploy", "--drain-timeout", START | DRAIN, 124),
    ("deploy", "--drain-timeout", REQUESTS, 0),
    ("deploy", "--up-timeout", UP | {"command drains the service": drains_itself}, 124),
    ("deploy", "--soak", SOAK, 0),
    ("drain", "--drain-timeout", DRAIN, 124),
    ("drain", "--drain-timeout", REQUESTS, 0),
    ("undrain", "--up-timeout", UP, 124),
    ("ready", "--wait", UP, 1),
    ("ready", "--soak", SOAK, 0),
    ("admit", "--wait", UP, 1),
    ("admit", "--soak", SOAK, 0),
]
"""A command, its flag, the situations that last until the flag's time is over, and the exit code."""


def duration_flags(command: str) -> list[str]:
    return [each.opts[0] for each in COMMANDS[command].params if each.metavar == "DURATION"]


async def run(monkeypatch, host: Host, command: str, flags: list[str]) -> int:
    """Return the exit code. The agent only tells the command line which services the host has."""
    monkeypatch.setattr("gossip.deploy_host.real_host.RealHost", lambda *_: host)
    address = f"{HOST}:{free_port()}"
    arguments = [f"--rpc-addr={address}", *(f"{flag}={SECONDS[flag]}s" for flag in flags)]
    if command == "deploy":
        arguments.append("true")
    main = partial(COMMANDS[command].main, arguments, standalone_mode=False)
    async with running("web-1", HOST, rpc_addr=address, tags=WEB):
        try:
            return await trio.to_thread.run_sync(main)
        except CommandFailedError:
            return 1


def test_every_duration_flag_has_a_row():
    declared = {(command, flag) for command in COMMANDS for flag in duration_flags(command)}
    assert declared == {(command, flag) for command, flag, *_ in ROWS}


@pytest.mark.trio
@pytest.mark.parametrize(
    ("command", "flag", "arrange", "exit_code"),
    [
        pytest.param(command, flag, arrange, exit_code, id=f"{command} {flag}: {name}")
        for command, flag, situations, exit_code in ROWS
        for name, arrange in situations.items()
    ],
)
async def test_flag_ends_its_own_wait(monkeypatch, command, flag, arrange, exit_code):
    host = Host()
    arrange(host)
    timeouts = [each for each in duration_flags(command) if each not in (flag, "--soak")]
    assert await run(monkeypatch, host, command, [flag, *timeouts]) == exit_code, host.lines
    assert SECONDS[flag] <= host.time < SECONDS[flag] + SLACK, host.lines


@pytest.mark.trio
async def test_each_timeout_starts_with_its_phase_and_none_limits_the_command(monkeypatch):
    host, queued_for = Host(), 80
    host.reports[Question.TURN] = lambda _: Report(Verdict.QUEUED) if host.time < queued_for else YES
    host.reports[Question.DRAIN] = Report(Verdict.BUSY)
    host.command_time = 100
    host.broken.add(80)
    host.at(260, host.broken.clear)  # the port and the health check share one --up-timeout
    host.reports[Question.USE] = Report(Verdict.PENDING)
    assert await run(monkeypatch, host, "deploy", duration_flags("deploy")) == 124
    total = queued_for + SECONDS["--drain-timeout"] + host.command_time + SECONDS["--up-timeout"]
    assert total <= host.time < total + 2 * SLACK, host.lines
