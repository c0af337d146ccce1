"""The figures that the benchmark measures, with the label and unit of each."""

from collections.abc import Iterator
from dataclasses import dataclass

Measurements = Iterator[tuple[str, float]]
"""Pairs of a figure's name and one sample."""
NEVER = float("inf")
"""The time of a change that did not arrive within its time limit."""


@dataclass(frozen=True)
class Unit:
    """How to format a value. Raw values are in seconds or bytes, and are multiplied by `scale`."""

    name: str
    scale: float = 1.0
    decimals: int = 2

    def text(self, value: float) -> str:
        """Format `value` without the name of the unit."""
        return "never" if value == NEVER else f"{value * self.scale:.{self.decimals}f}"


SECONDS = Unit("s")
MILLISECONDS = Unit("ms", 1e3)
WHOLE_MILLISECONDS = Unit("ms", 1e3, 0)
MEGABYTES = Unit("MB", 1e-6, 1)
BYTES = Unit("B", 1.0, 0)
COUNT = Unit("", 1.0, 0)


@dataclass(frozen=True)
class Figure:
    """One row of a results table. Lower values are better."""

    label: str
    unit: Unit
    is_total: bool = False
    """Whether the row shows the sum of the samples instead of their median."""


HAPROXY = {
    "join_swap": Figure("join", WHOLE_MILLISECONDS),
    "leave_swap": Figure("graceful leave", WHOLE_MILLISECONDS),
    "crash_swap": Figure("killed process", SECONDS),
    "failed_requests": Figure("failed requests in all these changes", COUNT, is_total=True),
    "reloads": Figure("changes that reloaded HAProxy", COUNT, is_total=True),
    "vanish_swap": Figure("vanished host", SECONDS),
    "vanish_failed_requests": Figure("failed requests while hosts vanish", COUNT, is_total=True),
}
FAULTS = {
    "return_5": Figure("in rotation after an outage of 5 s", SECONDS),
    "return_20": Figure("in rotation after an outage of 20 s", SECONDS),
    "return_120": Figure("in rotation after an outage of 120 s", SECONDS),
    "listed": Figure("listed as alive after an outage of 5 s", SECONDS),
    "marked_failed": Figure("outages of 5 s that marked the member as failed", COUNT, is_total=True),
    "removed_partition": Figure("healthy servers removed: load balancer cut off", COUNT, is_total=True),
    "removed_one_way": Figure("healthy servers removed: two agents cannot send", COUNT, is_total=True),
    "removed_loss": Figure("healthy servers removed: 30% loss", COUNT, is_total=True),
}
MEMBERS = {
    "event_1": Figure("user event, 1 per second", WHOLE_MILLISECONDS),
    "event_3": Figure("user event, 3 per second", WHOLE_MILLISECONDS),
    "event_10": Figure("user event, 10 per second", WHOLE_MILLISECONDS),
    "event_large": Figure("user event, 10 per second", WHOLE_MILLISECONDS),
    "event_loss": Figure("user event, 10 per second, 5% loss", WHOLE_MILLISECONDS),
    "tags_1": Figure("tag change, 1 per second", WHOLE_MILLISECONDS),
    "tags_3": Figure("tag change, 3 per second", WHOLE_MILLISECONDS),
    "tags_10": Figure("tag change, 10 per second", WHOLE_MILLISECONDS),
    "tags_loss": Figure("tag change, 10 per second, 5% loss", WHOLE_MILLISECONDS),
    "tags": Figure("tag change", WHOLE_MILLISECONDS),
    "join": Figure("join", WHOLE_MILLISECONDS),
    "leave": Figure("graceful leave", WHOLE_MILLISECONDS),
    "crash": Figure("killed process", SECONDS),
    "vanish": Figure("vanished host", SECONDS),
}
SIMULATION_CHECK = {
    f"{event}_{stage}": MEMBERS[event]
    for event in ("tags", "join", "leave", "crash", "vanish")
    for stage in ("half", "file")
}
"""The times until half of the members know, and until haproxy.cfg is written. They are in no other table."""
COST = {
    "rest_cpu": Figure("CPU per second at rest", MILLISECONDS),
    "busy_cpu": Figure("CPU per second at 10 events per second", MILLISECONDS),
    "rest_bytes": Figure("traffic per second at rest", BYTES),
    "busy_bytes": Figure("traffic per second at 10 events per second", BYTES),
    "private": Figure("private memory", MEGABYTES),
    "resident": Figure("resident memory", MEGABYTES),
}
START = {
    "start": Figure("one agent, until it responds", WHOLE_MILLISECONDS),
    "members": Figure("the `members` command", WHOLE_MILLISECONDS),
    "crowd": Figure("until all are in haproxy.cfg", SECONDS),
}
TABLES = {
    "Until HAProxy runs the swapped file": HAPROXY,
    "Until the last member knows": MEMBERS,
    "Network faults": FAULTS,
    "Cost of one agent": COST,
    "Start": START,
}
FIGURES = {**HAPROXY, **MEMBERS, **SIMULATION_CHECK, **FAULTS, **COST, **START}
