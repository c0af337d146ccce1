"""Runs the demo: sets up the sandbox, runs the scenario under load, prints the results and cleans up.

Its output is the introduction, the live screen for terminals, and the summary.
"""

import os
import shutil
import signal
import tempfile
from collections import Counter
from collections.abc import Sequence
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING

import click
import trio

from lb.demo.cluster import DemoCluster
from lb.demo.load import Load, LoadTarget, Tally
from lb.demo.log_reader import LogReader
from lb.demo.sandbox import HTTP_PORT, NoFreeAddressesError, Sandbox, choose_block
from lb.demo.scenario import DemoScenario, ExpectationError, SummaryRow, inspection_commands, typed_name
from lb.demo.timeline import Timeline, TimelineLine

if TYPE_CHECKING:
    from rich.console import RenderableType

SCENARIO_TIMEOUT = 75.0
"""Seconds that the scenario may take. With the cleanup, the demo always exits within 90 s."""
FRESH_SHARE = 0.3
"""The fraction of requests that open a new connection."""
LAST_RESPONSES_TIMEOUT = 12.0
MAX_TMPDIR_LENGTH = 50
FAILED, INTERRUPTED = 1, 130

REFRESH = 0.25
SHOWN_LINES = 14
BAR_WIDTH = 24
INTRODUCTION = """\
This demo starts HAProxy, gossip-lb and five web servers on loopback addresses.
While a client sends {rate:g} requests per second through HAProxy, the demo deploys one server,
crashes another and shuts down a third. The client never retries, and counts every failed request.
The demo takes about 20 s and removes everything that it starts. Press Ctrl-C to stop early.
"""
NEXT_STEP = """
Next: follow docs/tutorial.md to set up your own hosts, or explore the running cluster with
  {command}"""
_STYLES = {"alive": "green", "leaving": "yellow", "left": "bright_black", "failed": "bold red"}


class Screen:
    """A live view of the members, their request rates and the latest events."""

    def __init__(
        self, scenario: DemoScenario, log_reader: LogReader, tally: Tally, timeline: Timeline
    ) -> None:
        self._scenario = scenario
        self._log_reader = log_reader
        self._tally = tally
        self._timeline = timeline
        self._rates: dict[str, float] = {}
        self._before: Counter[str] = Counter()

    async def run(self) -> None:
        """Redraw the screen until cancelled. The last frame stays in the terminal."""
        from rich.live import Live

        with Live(self.draw(), auto_refresh=False, transient=False) as live:
            try:
                while True:
                    await trio.sleep(REFRESH)
                    self._measure()
                    live.update(self.draw(), refresh=True)
            finally:
                live.update(self.draw(), refresh=True)

    def draw(self) -> "RenderableType":
        """Return the current frame."""
        from rich.console import Group
        from rich.panel import Panel
        from rich.text import Text

        tally = self._tally
        counts = f"{tally.sent} requests sent, {tally.failed} failed, {len(self._log_reader.updates)} updates"
        lines = "\n".join(map(str, self._timeline.lines[-SHOWN_LINES:]))
        title = f"{self._timeline.now:5.1f}s  {self._scenario.step}"
        return Group(
            Panel(self._table(), title=title, title_align="left"),
            Text(counts, style="bold red" if tally.failed else "bold green"),
            Text(lines),
        )

    def _table(self) -> "RenderableType":
        from rich.table import Table
        from rich.text import Text

        table = Table(box=None, pad_edge=False)
        for heading in ("member", "gossip", "haproxy.cfg", "requests/s", ""):
            table.add_column(heading)
        top = max(self._rates.values(), default=0) or 1
        for name, status in sorted(self._log_reader.status.items()):
            if name == "lb":
                continue
            rate = self._rates.get(name, 0.0)
            table.add_row(
                name,
                Text(status, style=_STYLES.get(status, "")),
                "server" if name in self._scenario.servers else "-",
                f"{rate:.0f}",
                "█" * round(BAR_WIDTH * rate / top),
            )
        return table

    def _measure(self) -> None:
        """Convert request counts into rates, smoothed over about a second."""
        for name, count in self._tally.by_server.items():
            newest = (count - self._before[name]) / REFRESH
            self._rates[name] = 0.75 * self._rates.get(name, 0.0) + 0.25 * newest
        self._before = self._tally.by_server.copy()


def summary(results: Sequence[SummaryRow], tally: Tally, updates: int, problems: Sequence[str]) -> list[str]:
    """Return the lines of the final summary."""
    outcome = f"{tally.sent} sent, {tally.failed} failed (slowest: {1000 * tally.slowest:.0f} ms)"
    rows = [SummaryRow("requests", outcome), *results, SummaryRow("haproxy.cfg updates", str(updates))]
    width = max(len(row.what) for row in rows)
    lines = [f"{row.what:<{width}}  {row.result}" for row in rows]
    return [*lines, *(f"DEMO FAILED: {problem}" for problem in problems)]


def keep_command() -> str:
    """Return the command for ``--keep``. Only make finds an HAProxy that ``make demo`` has unpacked."""
    return "make demo ARGS=--keep" if "MAKELEVEL" in os.environ else f"{typed_name('gossip-lb')} demo --keep"


def run_demo(*, keep: bool, rate: float, is_live: bool) -> int:
    """Run the demonstration; return 0 if everything went as expected, 1 if not, 130 after Ctrl-C."""
    if shutil.which("haproxy") is None:
        click.echo("gossip-lb demo: haproxy is not installed (apt-get install haproxy)", err=True)
        return FAILED
    try:
        block = choose_block(Random())
    except NoFreeAddressesError as error:
        click.echo(f"gossip-lb demo: {error}", err=True)
        return FAILED
    click.echo(INTRODUCTION.format(rate=rate))
    with _make_folder() as folder:
        demo_run = DemoRun(Sandbox(block, Path(folder)), is_live=is_live and find_spec("rich") is not None)
        return trio.run(partial(demo_run.run, keep=keep, rate=rate))


def _make_folder() -> "tempfile.TemporaryDirectory[str]":
    """Return a temporary directory with a short path, because Unix socket paths have a length limit."""
    is_short = len(tempfile.gettempdir()) <= MAX_TMPDIR_LENGTH
    return tempfile.TemporaryDirectory(prefix="gossip-demo-", dir=None if is_short else "/tmp")  # noqa: S108


class DemoRun:
    """One run of the demo."""

    def __init__(self, sandbox: Sandbox, *, is_live: bool) -> None:
        self._is_live = is_live
        self._interrupted = False
        self._is_over = False
        self._problems: list[str] = []
        self.timeline = Timeline(self._show)
        self.log_reader = LogReader(self.timeline)
        self.cluster = DemoCluster(sandbox, self.log_reader)
        self.load = Load(LoadTarget(sandbox.lb_host, HTTP_PORT))
        self.scenario = DemoScenario(self.cluster, self.load, self.log_reader, self.timeline)

    async def run(self, *, keep: bool, rate: float) -> int:
        """Run the scenario, print the summary and clean up. Return the exit code."""
        scope = trio.CancelScope()
        async with trio.open_nursery() as watching:
            # Handle signals until the cleanup is complete, so that a second Ctrl-C cannot abort it.
            await watching.start(self._handle_signals, scope)
            try:
                with scope:
                    await self._run_and_report(keep=keep, rate=rate)
            finally:
                with trio.CancelScope(shield=True):
                    await self.cluster.stop_all()
                watching.cancel_scope.cancel()
        if self._interrupted and not self._is_over:
            return INTERRUPTED
        return FAILED if self._problems else 0

    async def _run_and_report(self, *, keep: bool, rate: float) -> None:
        async with trio.open_nursery() as nursery:
            await self._run_under_load(nursery, rate)
            self._is_over = True
            self._print_summary()
            if keep:
                await self._keep_running()
            elif not self._problems:
                click.echo(NEXT_STEP.format(command=keep_command()))
            nursery.cancel_scope.cancel()

    async def _run_under_load(self, nursery: trio.Nursery, rate: float) -> None:
        load_finished = trio.Event()

        async def generate_load() -> None:
            self.timeline.record("client", f"sending {rate:g} requests per second from now on")
            try:
                await self.load.run_open_loop(rate, FRESH_SHARE, Random())
            finally:
                load_finished.set()

        async with trio.open_nursery() as showing:
            if self._is_live:
                screen = Screen(self.scenario, self.log_reader, self.load.tally, self.timeline)
                showing.start_soon(screen.run)
            try:
                with trio.fail_after(SCENARIO_TIMEOUT):
                    await self.scenario.run(nursery, lambda: nursery.start_soon(generate_load))
            except ExpectationError as error:
                self._problems.append(str(error))
            except trio.TooSlowError:
                self._problems.append(f"the scenario did not finish within {SCENARIO_TIMEOUT:.0f} s")
            self.load.stop()
            with trio.move_on_after(LAST_RESPONSES_TIMEOUT):
                if self.load.tally.sent:
                    await load_finished.wait()
            showing.cancel_scope.cancel()
        self._problems += self.scenario.problems()

    def _print_summary(self) -> None:
        click.echo("")
        lines = summary(self.scenario.results, self.load.tally, len(self.log_reader.updates), self._problems)
        for line in lines:
            click.echo(line)
        if self._problems and self.log_reader.last_output:
            click.echo(f"last output of the load balancer: {self.log_reader.last_output}")

    async def _keep_running(self) -> None:
        click.echo("\nEverything is still running. Try:")
        for command in inspection_commands(self.cluster):
            click.echo(f"  {command}")
        click.echo("Press Ctrl-C to stop.")
        await trio.sleep_forever()

    async def _handle_signals(
        self, scope: trio.CancelScope, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
            task_status.started()
            async for _ in signals:
                self._interrupted = True
                scope.cancel()

    def _show(self, line: TimelineLine) -> None:
        if not self._is_live and not self._is_over:
            click.echo(str(line))
