"""The query with which ``gossip top`` gets the health of each backend from a load balancer.

The response has one line per backend, with the worst backend first. A line is a severity, a space, and a text
for operators, such as ``critical api: 0 of 2 servers healthy``.
"""

from collections.abc import Iterable
from enum import StrEnum
from typing import NamedTuple

HEALTH = "lb-health"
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


def encode_health(lines: Iterable[HealthLine]) -> bytes:
    """Return a response with as many of the first `lines` as fit into `MAX_RESPONSE_BYTES`."""
    whole = "".join(f"{severity} {text}\n" for severity, text in lines).encode()
    return whole[: whole.rfind(b"\n", 0, MAX_RESPONSE_BYTES) + 1]


def decode_health(payload: bytes) -> list[HealthLine]:
    """Return the lines of a response. Lines that cannot be parsed are skipped."""
    parts = (line.partition(" ") for line in payload.decode("utf-8", "replace").split("\n"))
    return [HealthLine(Severity(word), text) for word, _, text in parts if word in tuple(Severity)]
