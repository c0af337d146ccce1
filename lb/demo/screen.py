"""The demo's output: the introduction, the live screen for terminals, and the summary."""

from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING

import trio

from lb.demo.load import Tally
from lb.demo.log_reader import LogReader
from lb.demo.scenario import DemoScenario, SummaryRow
from lb.demo.timeline import Timeline

if TYPE_CHECKING:
    from rich.console import RenderableType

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
Next: run 'gossip-lb demo --keep' to explore the running cluster,
or follow docs/tutorial.md to set up your own hosts."""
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
