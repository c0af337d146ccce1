"""The queries with which ``gossip status`` and ``gossip top`` get a load balancer's view of the traffic.

The response to `HEALTH` has one line per backend or other problem, worst first. The response to `HOST_HEALTH`
has one line for each server of the member that sent the query. A line is a severity, a space, and a text for
operators, such as ``critical api: 0 of 2 servers healthy``.

A response that lacks room for all its lines ends with a count of the others. The count is an ordinary line,
so agents of every release show it.
"""

from collections.abc import Iterable, Sequence
from enum import StrEnum
from typing import NamedTuple

from gossip.text.host_port import parse_port

HEALTH, HOST_HEALTH = "lb-health", "lb-host-health"
ONLY_BACKENDS = b"backends"
"""The payload of a `HEALTH` query that wants no other problems."""
ROUTING = b"routing"
"""The payload of a `HEALTH` query that wants a summary of the routes and the protected paths instead."""
NOTES = b"notes"
"""The payload of a `HOST_HEALTH` query that wants `HostNotes` instead."""
FACTS = b"facts"
"""The payload of a `HOST_HEALTH` query that wants the facts about recent traffic instead."""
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


class HostNotes(NamedTuple):
    """The ports at a host's own address to which a load balancer cannot connect, and the balancer's notes."""

    unconnected_ports: list[int]
    texts: list[str]


def balancer_failed_text(name: str) -> str:
    """Return the statement that the load balancer `name` has failed."""
    return f"load balancer {name} has failed"


def first_line(line: HealthLine, highlight: str = "") -> str:
    """Return a text such as "OK: web: 2 of 2 servers healthy, but 4xx rose from 0% to 69% in web"."""
    text = f"{line.severity.upper()}: {line.text}"
    if not highlight:
        return text
    return f"{text}, but {highlight}" if line.severity is Severity.OK else f"{text}; {highlight}"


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
        last_line = _encode_omitted(line.severity, len(ordered) - position)
        # Keep room for the next count. It fits in this room, because no later severity has a longer name.
        if len(response) + len(_encode(*line)) + len(last_line) > MAX_RESPONSE_BYTES:
            return response + last_line
        response += _encode(*line)
    return response


def decode_health(payload: bytes) -> list[HealthLine]:
    """Return the lines of a response. Lines that cannot be parsed are skipped."""
    return [HealthLine(Severity(word), text) for word, _, text in _decode(payload) if word in tuple(Severity)]


def encode_notes(notes: HostNotes) -> bytes:
    """Return a response with the lines that fit into `MAX_RESPONSE_BYTES`. A note counts the others."""
    lines = [_encode("port", str(port)) for port in notes.unconnected_ports]
    return _those_that_fit([*lines, *(_encode("note", text) for text in notes.texts)], "note")


def encode_facts(texts: Iterable[str], highlight: str = "") -> bytes:
    """Return a response with the first line's `highlight`, the facts that fit, and a count of the rest."""
    lines = [_encode("highlight", highlight)] if highlight else []
    return _those_that_fit([*lines, *(_encode("fact", text) for text in texts)], "fact")


def decode_facts(payload: bytes) -> tuple[str, list[str]]:
    """Return the highlight of a response, or "", and its facts."""
    lines = _decode(payload)
    highlight = next((text for word, _, text in lines if word == "highlight"), "")
    return highlight, [text for word, _, text in lines if word == "fact"]


def _those_that_fit(lines: Sequence[bytes], word: str) -> bytes:
    """Join `lines`. If some do not fit, a last line that begins with `word` counts them."""
    if sum(map(len, lines)) <= MAX_RESPONSE_BYTES:
        return b"".join(lines)
    response, omitted = b"", 0
    room = MAX_RESPONSE_BYTES - len(_encode_omitted(word, len(lines)))
    for line in lines:
        if len(response) + len(line) <= room:
            response += line
        else:
            omitted += 1
    return response + _encode_omitted(word, omitted)


def _encode_omitted(word: str, count: int) -> bytes:
    return _encode(word, f"{count} more; run 'gossip-lb status' on the load balancer")


def decode_notes(payload: bytes) -> HostNotes:
    """Return the notes of a response. Lines that cannot be parsed are skipped."""
    lines = _decode(payload)
    ports = (parse_port(text) for word, _, text in lines if word == "port")
    return HostNotes(list(filter(None, ports)), [text for word, _, text in lines if word == "note"])


def _decode(payload: bytes) -> list[tuple[str, str, str]]:
    return [line.partition(" ") for line in payload.decode("utf-8", "replace").split("\n")]


def _encode(word: str, text: str) -> bytes:
    text = text.replace("\n", " ")  # a member's name must not start a line of its own
    return f"{word} {text}\n".encode("utf-8", "replace")
