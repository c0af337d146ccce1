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


FIGURES = {
    "busy": Figure("CPU under ten events a second, per datagram received", MILLISECONDS, "1.2"),
    "busy_cpu": Figure("CPU under ten events a second, per agent and second", MILLISECONDS),
    "rest": Figure("CPU at rest, per agent and minute", SECONDS, "0.6"),
    "rest_bytes": Figure("sent at rest, per agent and second", BYTES),
    "private": Figure("private memory", MEGABYTES, "2.4"),
    "imports": Figure("private memory of an empty Python program with our imports", MEGABYTES),
    "resident": Figure("resident memory, with what programs share", MEGABYTES),
    "start": Figure("start, until the IPC answers", WHOLE_MILLISECONDS, "10"),
    "start_cpu": Figure("CPU time of a start", WHOLE_MILLISECONDS),
    "members": Figure("`members` on the command line", WHOLE_MILLISECONDS),
    "together": Figure("all start at once, until all see all", SECONDS, "3"),
    "leave": Figure("graceful leave, until the last knows", SECONDS, "1.0"),
    "crash": Figure("process killed, until the last knows", SECONDS, "0.6"),
    "vanish": Figure("process killed and its host silent, until the last knows", SECONDS, "0.6"),
    "crowd": Figure("until the first agent sees all", SECONDS, "1.5, and 150 s"),
    "crowd_seen": Figure("members that it sees 20 s later", COUNT),
    "crowd_failures": Figure("running members that any agent called failed", COUNT, "none"),
    "hogged": Figure("CPU taken away for 60 s: afterwards, until all see all", SECONDS, "30 s"),
    "hogged_failures": Figure("failures that all agents reported meanwhile", COUNT),
    INSTRUMENT: Figure("the measuring process's CPU time as a share of the agents'", PERCENT),
}
"""All figures, in the order in which the tables list them."""
