"""Counts the healthy servers of each backend, and words the headline that the displays begin with. No I/O."""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import TYPE_CHECKING

from msgspec import Struct

from gossip.drain.health_query import HealthLine, Severity
from lb.haproxy.api.traffic import traffic
from lb.policy.usage import Traffic

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from lb.haproxy.api.statistics import ServerStatistics
    from lb.haproxy.config.parser import ServerName

MAX_HEADLINE_PARTS = 3
"""Problems that the headline names. Further problems are only counted."""


class BackendHealth(Struct, frozen=True):
    """The servers that HAProxy has in one backend, including those that the operator has configured.

    Each server is `healthy`, `drained` or `down`. An unused backup server and a server with weight 0 are
    healthy, but are not `serving`.
    """

    name: str
    healthy: int
    drained: int
    down: int
    serving: int
    is_on_backup: bool

    @property
    def servers(self) -> int:
        """The number of all servers."""
        return self.healthy + self.drained + self.down

    @property
    def line(self) -> HealthLine:
        """The backend's severity, and a text such as "api: 0 of 2 servers healthy"."""
        text = f"{self.name}: {_count_text(self.healthy, self.servers, self.drained)}"
        if not self.serving:
            return HealthLine(Severity.CRITICAL, text + (", but none gets requests" if self.healthy else ""))
        if self.is_on_backup:
            return HealthLine(Severity.WARNING, f"{text}, only backups in use")
        return HealthLine(Severity.WARNING if self.down else Severity.OK, text)


def backend_health(names: Iterable[str], rows: Mapping[ServerName, ServerStatistics]) -> list[BackendHealth]:
    """Return the health of the backends `names` according to HAProxy's `rows`, worst first."""
    states: dict[str, Counter[Traffic]] = defaultdict(Counter)
    for server, state in traffic(rows).items():
        states[server.backend][state] += 1
    backends = (_from_counts(name, states[name]) for name in names)
    return sorted(backends, key=lambda backend: (backend.line.severity.rank, backend.name))


def shares(rows: Mapping[ServerName, ServerStatistics]) -> dict[ServerName, float]:
    """Return the percentage of its backend's new requests that each serving server gets by its weight."""
    weights = {name: rows[name].weight for name, state in traffic(rows).items() if state.gets_requests}
    totals: Counter[str] = Counter()
    for name, weight in weights.items():
        totals[name.backend] += weight
    return {name: round(100 * weight / totals[name.backend], 1) for name, weight in weights.items()}


def headline(backends: Sequence[BackendHealth], others: Iterable[HealthLine]) -> HealthLine:
    """Return one line about traffic: the backends that have a problem, or else the total of all backends.

    `others` are problems that are not about one backend. They follow the servers.
    """
    lines = [backend.line for backend in backends]
    parts = [line for line in lines if line.severity is not Severity.OK]
    if not parts and len(lines) == 1:
        parts = lines
    elif not parts and lines:
        healthy, drained = sum(each.healthy for each in backends), sum(each.drained for each in backends)
        parts = [HealthLine(Severity.OK, _count_text(healthy, healthy + drained, drained))]
    parts = [*parts, *others]
    texts = [part.text for part in parts[:MAX_HEADLINE_PARTS]]
    if more := len(parts) - len(texts):
        texts.append(f"{more} more")
    return HealthLine(min((part.severity for part in parts), key=lambda each: each.rank), "; ".join(texts))


def counted(number: int, noun: str) -> str:
    """Return "1 server" or "2 servers"."""
    return f"{number} {noun}{'' if number == 1 else 's'}"


def _from_counts(name: str, counts: Counter[Traffic]) -> BackendHealth:
    drained, down = counts[Traffic.DRAINED] + counts[Traffic.MAINTENANCE], counts[Traffic.DOWN]
    serving = sum(number for state, number in counts.items() if state.gets_requests)
    return BackendHealth(
        name, counts.total() - drained - down, drained, down, serving, counts[Traffic.BACKUP] > 0
    )


def _count_text(healthy: int, servers: int, drained: int) -> str:
    if not servers:
        return "no servers"
    return f"{healthy} of {counted(servers, 'server')} healthy" + (f", {drained} drained" if drained else "")
