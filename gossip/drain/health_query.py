"""The queries with which ``gossip status`` and ``gossip top`` get a load balancer's view of the traffic.

The response to `HEALTH` has one line per backend or other problem, worst first. The response to `HOST_HEALTH`
has one line for each server of the member that sent the query. A line is a severity, a space, and a text for
operators, such as ``critical api: 0 of 2 servers healthy``.
"""

from collections.abc import Iterable
from enum import StrEnum
from typing import NamedTuple

HEALTH, HOST_HEALTH = "lb-health", "lb-host-health"
ONLY_BACKENDS = b"backends"
"""The payload of a `HEALTH` query that wants no other problems."""
MAX_RESPONSE_BYTES = 800
"""Size of a response. With the load balancer's name, it fits into Serf's limit of 1,024 bytes."""


class Severity(StrEnum):
    """How much clients are affected, from worst to best."""

    CRITICAL = "critical"  # requests fail
    UNKNOWN = "unknown"  # HAProxy does not respond
    WARNING = "warning"  # requests succeed, but an operator should look
    OK = "ok"

    @property
    def rank(self) -> int:
        """A sort key that puts the worst severity first."""
        return tuple(Severity).index(self)


class HealthLine(NamedTuple):
    """One statement about traffic, and how severe it is."""

    severity: Severity
    text: str


def balancer_failed_text(name: str) -> str:
    """Return the statement that the load balancer `name` has failed."""
    return f"load balancer {name} has failed"


def percent(ratio: float) -> str:
    """Return a `ratio` from 0 to 1 as "33%" or "0.1%"."""
    return f"{ratio:.0%}" if ratio >= 0.01 else f"{100 * ratio:.1g}%"


def worst_first(lines: Iterable[HealthLine]) -> list[HealthLine]:
    """Sort `lines` by severity. Lines of equal severity keep their order."""
    return sorted(lines, key=lambda line: line.severity.rank)


def encode_health(lines: Iterable[HealthLine]) -> bytes:
    """Return a response with the worst lines first. Lines beyond `MAX_RESPONSE_BYTES` are only counted."""
    ordered = worst_first(lines)
    response = b""
    for position, line in enumerate(ordered):
        omitted = f"{len(ordered) - position} more; run 'gossip-lb status' on the load balancer"
        last_line = _encode(HealthLine(line.severity, omitted))
        # The reserve is twice that line, because the next count may have a longer severity.
        if len(response) + len(_encode(line)) + 2 * len(last_line) > MAX_RESPONSE_BYTES:
            return response + last_line
        response += _encode(line)
    return response


def decode_health(payload: bytes) -> list[HealthLine]:
    """Return the lines of a response. Lines that cannot be parsed are skipped."""
    parts = (line.partition(" ") for line in payload.decode("utf-8", "replace").split("\n"))
    return [HealthLine(Severity(word), text) for word, _, text in parts if word in tuple(Severity)]


def _encode(line: HealthLine) -> bytes:
    text = line.text.replace("\n", " ")  # a member's name must not start a line of its own
    return f"{line.severity} {text}\n".encode("utf-8", "replace")
