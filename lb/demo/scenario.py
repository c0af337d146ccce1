"""The demo's scenario: a sequence of steps and their expected results.

Each step changes the cluster, waits until the load balancer has reacted, and records how long that took. If
an expected result does not occur, the scenario stops, because later results would be meaningless.
"""

import shutil
import sys
from collections.abc import Callable
from pathlib import Path

import trio
from msgspec import Struct

from gossip.text.shell import command_line
from lb.demo.cluster import DemoCluster, has_serf
from lb.demo.load import Load
from lb.demo.log_reader import LogReader
from lb.demo.sandbox import HTTP_PORT, RPC_PORT, STATS_PORT
from lb.demo.timeline import Timeline
from lb.haproxy.config.parser import configured_servers

STEP_TIMEOUT = 20.0
"""Seconds to wait for an expected result. The longest step takes about 6 s on an idle machine."""
STEP_INTERVAL = 1.0
"""Seconds of undisturbed load between two steps."""
DEPLOYED, KILLED, LEAVING = 1, 3, 2
POLL = 0.02


class ExpectationError(Exception):
    """An expected result did not occur. The message describes the expected result."""


class SummaryRow(Struct, frozen=True):
    """One line of the summary."""

    what: str
    result: str


class DemoScenario:
    """Runs the demo's steps on `cluster` while `load` sends requests."""

    def __init__(self, cluster: DemoCluster, load: Load, log_reader: LogReader, timeline: Timeline) -> None:
        self.step = ""
        self.results: list[SummaryRow] = []
        self.servers: tuple[str, ...] = ()  # the servers that haproxy.cfg should contain now
        self._cluster = cluster
        self._load = load
        self._log_reader = log_reader
        self._timeline = timeline

    async def run(self, nursery: trio.Nursery, start_load: Callable[[], None]) -> None:
        """Run all steps in order.

        Raises:
            ExpectationError: an expected result did not occur in time.
        """
        await self._start_load_balancer(nursery)
        await self._scale("start two web servers", 1, 2)
        start_load()
        await trio.sleep(STEP_INTERVAL)
        await self._scale("start three more", 3, 4, 5)
        await trio.sleep(STEP_INTERVAL)
        await self._deploy(DEPLOYED)
        await trio.sleep(STEP_INTERVAL)
        await self._kill(f"web-{KILLED}")
        await trio.sleep(STEP_INTERVAL)
        await self._leave(f"web-{LEAVING}")
        await trio.sleep(STEP_INTERVAL)
        await self._add_serf_host(6)
        await trio.sleep(STEP_INTERVAL)

    def problems(self) -> list[str]:
        """Return the problems that do not stop the scenario: rejected configurations and failed requests."""
        tally = self._load.tally
        problems = [f"a configuration was rejected: {reason}" for reason in self._log_reader.config_errors]
        if tally.failed:
            reasons = ", ".join(f"{count} x {reason}" for reason, count in tally.failures.most_common(5))
            problems.append(f"{tally.failed} of {tally.sent} requests failed: {reasons}")
        if tally.sent != tally.answered + tally.failed:
            problems.append(
                f"{tally.sent - tally.answered - tally.failed} requests neither succeeded nor failed"
            )
        return problems

    async def _start_load_balancer(self, nursery: trio.Nursery) -> None:
        self._begin("start gossip-lb and HAProxy")
        await self._cluster.start_lb(nursery)
        await self._expect(lambda: self._log_reader.is_running, "the load balancer to start")

    async def _scale(self, title: str, *numbers: int) -> None:
        self._begin(title)
        start = self._timeline.now
        async with trio.open_nursery() as nursery:
            for number in numbers:
                nursery.start_soon(self._cluster.start_web, number)
        self.servers += tuple(f"web-{number}" for number in numbers)
        await self._expect_servers()
        if self._load.tally.sent:
            await self._expect_served(self.servers)
        took = self._timeline.now - start
        self.results.append(SummaryRow(title, f"added to HAProxy after {took:.1f} s"))

    async def _deploy(self, number: int) -> None:
        name = f"web-{number}"
        self._begin(f"run 'gossip deploy' on {name}: drain it, restart it, return it to rotation")
        start = self._timeline.now
        with trio.move_on_after(STEP_TIMEOUT) as waiting:
            exit_code = await self._cluster.deploy(number)
        if waiting.cancelled_caught:
            raise ExpectationError(f"waited {STEP_TIMEOUT:.0f} s for 'gossip deploy' to finish")
        if exit_code:
            raise ExpectationError(f"'gossip deploy' failed with exit code {exit_code}")
        await self._expect_servers()
        await self._expect_served((name,))
        self._timeline.record("demo", f"the deploy is complete, and {name} serves requests again")
        took = self._timeline.now - start
        self.results.append(
            SummaryRow(f"deploy {name}", f"restarted and back in rotation after {took:.1f} s")
        )

    async def _kill(self, name: str) -> None:
        self._begin(f"crash {name}: send SIGKILL to its web server and its agent")
        self._cluster.kill(name)
        killed, updates = self._timeline.now, len(self._log_reader.updates)
        self._forget_server(name)
        await self._expect_servers()
        log_reader = self._log_reader
        await self._expect(lambda: len(log_reader.updates) > updates, "the configuration update to be logged")
        down = f"DOWN in HAProxy after {1000 * (log_reader.down_at[name] - killed):.0f} ms"
        failed = f"declared failed after {log_reader.failed_at[name] - killed:.1f} s"
        removed = f"removed after {log_reader.updates[updates].at - killed:.1f} s"
        self.results.append(SummaryRow(f"crash {name}", f"{down}, {failed}, {removed}"))

    async def _leave(self, name: str) -> None:
        self._begin(f"shut down {name} gracefully: send SIGTERM to its agent")
        self._cluster.stop_agent(name)
        signalled = self._timeline.now
        await self._expect(lambda: self._cluster.has_left(name), f"the agent of {name} to exit")
        await self._expect(lambda: name in self._log_reader.drained_at, f"{name} to be drained")
        if not await self._cluster.stop_server(name):
            raise ExpectationError(f"the web server {name} did not exit on SIGTERM")
        self._timeline.record("demo", f"{name} is drained, so its web server was stopped")
        self._forget_server(name)
        await self._expect_servers()
        drained = self._log_reader.drained_at[name] - signalled
        result = f"drained after {drained:.2f} s, removed after {self._timeline.now - signalled:.1f} s"
        self.results.append(SummaryRow(f"shut down {name}", result))

    async def _add_serf_host(self, number: int) -> None:
        if not has_serf():
            self._timeline.record("demo", "serf is not installed: skipping the step with a Serf agent")
            self.results.append(SummaryRow("add a Serf host", "skipped: serf is not installed"))
            return
        name = f"serf-{number}"
        self._begin("add a host that runs HashiCorp's Serf instead of gossip")
        start = self._timeline.now
        await self._cluster.start_serf(number)
        self.servers += (name,)
        await self._expect_servers()
        await self._expect_served((name,))
        self.results.append(
            SummaryRow("add a Serf host", f"serving requests after {self._timeline.now - start:.1f} s")
        )

    def _begin(self, step: str) -> None:
        self.step = step
        self._timeline.record("step", step)

    def _forget_server(self, name: str) -> None:
        self.servers = tuple(server for server in self.servers if server != name)

    async def _expect_servers(self) -> None:
        wanted = sorted(self.servers)
        await self._expect(
            lambda: sorted(self._configured_servers()) == wanted and self._is_applied(),
            f"HAProxy to apply a configuration with the servers {', '.join(wanted)}",
        )

    def _configured_servers(self) -> list[str]:
        try:
            content = self._cluster.sandbox.config.read_bytes()
        except OSError:
            return []
        return [server.name.server for server in configured_servers(content)]

    def _is_applied(self) -> bool:
        """Return whether the log reports that HAProxy runs the expected number of servers."""
        return self._log_reader.server_count == len(self.servers)

    async def _expect_served(self, names: tuple[str, ...]) -> None:
        before = self._load.tally.by_server.copy()
        await self._expect(
            lambda: all(self._load.tally.by_server[name] > before[name] for name in names),
            f"responses from {', '.join(names)}",
        )

    async def _expect(self, condition: Callable[[], bool], what: str) -> None:
        with trio.move_on_after(STEP_TIMEOUT):
            while not condition():
                if self._log_reader.has_ended:
                    raise ExpectationError(f"the load balancer exited early: {self._log_reader.last_output}")
                await trio.sleep(POLL)
            return
        raise ExpectationError(f"waited {STEP_TIMEOUT:.0f} s for {what}")


def typed_name(program: str) -> str:
    """Return how to call `program` in a shell, whose PATH may lack this virtual environment."""
    installed = Path(sys.executable).with_name(program)
    return command_line(installed) if installed.exists() else program


def inspection_commands(cluster: DemoCluster) -> list[str]:
    """Return commands for inspecting the cluster that `--keep` leaves running."""
    sandbox = cluster.sandbox
    site = f"http://{sandbox.lb_host}:{HTTP_PORT}/"
    return [
        f"{typed_name('gossip')} members --rpc-addr {sandbox.lb_host}:{RPC_PORT}",
        f"curl {site}" if shutil.which("curl") else f"{site} (the site)",
        f"http://{sandbox.lb_host}:{STATS_PORT}/ (HAProxy's status page)",
        command_line("cat", sandbox.config),
        command_line("tail", "-f", sandbox.log("lb")),
    ]
