"""The figures that the benchmark measures, with the label, unit and target of each."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Unit:
    """How to format a value. Raw values are in seconds or bytes, and are multiplied by `scale`."""

    name: str
    scale: float = 1.0
    decimals: int = 2

    def text(self, value: float) -> str:
        """Format `value` without the name of the unit."""
        return "never" if value == float("inf") else f"{value * self.scale:.{self.decimals}f}"


SECONDS = Unit("s")
MILLISECONDS = Unit("ms", 1e3)
WHOLE_MILLISECONDS = Unit("ms", 1e3, 0)
MEGABYTES = Unit("MB", 1e-6, 1)
BYTES = Unit("B", 1.0, 0)
COUNT = Unit("", 1.0, 0)
PERCENT = Unit("%", 100.0, 1)
INSTRUMENT = "instrument"


@dataclass(frozen=True)
class Figure:
    """One row of the results table. Lower values are better."""

    label: str
    unit: Unit
    goal: str = ""
    """The target. A number without a unit is the maximum ratio to Serf."""


CONVERGENCE = {
    "event": Figure("user event", WHOLE_MILLISECONDS, "0.15"),
    "tags": Figure("tag change", WHOLE_MILLISECONDS, "0.15"),
    "join": Figure("one member joins", WHOLE_MILLISECONDS, "0.25"),
    "leave": Figure("graceful leave", WHOLE_MILLISECONDS, "0.25"),
    "crash": Figure("crash", SECONDS, "0.6"),
    "vanish": Figure("crash of a whole host", SECONDS, "0.6"),
    "quarter": Figure("a quarter of the members crash", SECONDS, "0.6"),
    "simulated": Figure("simulated tag change, 5 % loss", Unit("ms", 1e3, 1), "10 ms"),
}
"""The time from a change until the last member knows of it."""
START = {
    "start": Figure("start, until the IPC answers", WHOLE_MILLISECONDS, "10"),
    "start_cpu": Figure("CPU time of a start", WHOLE_MILLISECONDS),
    "members": Figure("`members` on the command line", WHOLE_MILLISECONDS),
    "together": Figure("all start at once, until all see all", SECONDS, "3"),
    "crowd": Figure("20 start per second, until the first agent sees all", SECONDS, "1.5"),
    "crowd_seen": Figure("members that the first agent sees 10 s later", COUNT),
    "crowd_failures": Figure("running members that any agent called failed", COUNT, "none"),
}
LOAD = {
    "rest": Figure("CPU at rest, per agent and minute", SECONDS, "0.6"),
    "rest_bytes": Figure("sent at rest, per agent and second", BYTES),
    "busy_cpu": Figure("CPU under ten events a second, per agent and second", MILLISECONDS, "0.85"),
    "busy": Figure("CPU under ten events a second, per datagram received", MILLISECONDS, "1.2"),
    "private": Figure("private memory", MEGABYTES, "2.4"),
    "resident": Figure("resident memory, with what programs share", MEGABYTES),
    "hogged": Figure("CPU taken away for 60 s: afterwards, until all see all", SECONDS, "30 s"),
    "hogged_failures": Figure("failures that all agents reported meanwhile", COUNT),
}
TABLES = {"until the last member knows": CONVERGENCE, "start": START, "CPU and memory": LOAD}
FIGURES = {
    **CONVERGENCE,
    **START,
    **LOAD,
    INSTRUMENT: Figure("the measuring process's CPU time as a share of the agents'", PERCENT),
}
"""All figures, in the order in which the tables list them."""
