"""The product's promise as a function: no request fails while a server that could answer it is up.

What happened to the site is recorded as spans of time. `excuse` says why the product could not have prevented
a failure, or returns nothing: then it is a fault. All times are those of `time.monotonic`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from math import inf

import msgspec

from tests.e2e.availability.clients import WRONG_SERVICE, Failure

REACTION = 4.0
"""Seconds in which the product may notice what nobody announced: a death, or a server that has just come."""
UNNOTICED = 1.0
"""Seconds for which nobody need know of a death: who leaves meanwhile leaves as one of several."""
SILENCE = 1.0
"""Seconds after which a long connection is used again, and its end noticed."""
DYING = 0.2
"""Seconds that the kernel may need to close the connections of a process that was killed."""

POOLS = {"gRPC": "rpc", "TCP": "db"}
"""The backend that a kind of request goes to, if it isn't `web`."""
REPEATABLE = {"GET", "GET, closing", "GET over HTTP/2", "web socket, opened"}
"""Kinds that HAProxy may send to another server when theirs dies."""


def pool_of(failure: Failure) -> str:
    """Return the backend that was asked."""
    return POOLS.get(failure.kind, "web")


class Span(msgspec.Struct):
    """A time in which something was true of a server, or of the balancer if `server` is empty."""

    server: str
    pool: str
    since: float
    until: float = inf
    killed: bool = False
    waited: bool = False
    """It left, and had waited for another one as long as a leave may."""

    def covers(self, start: float, end: float) -> bool:
        return self.since <= start and end <= self.until

    def touches(self, start: float, end: float) -> bool:
        return self.since <= end and start <= self.until


def _gaps(up: Sequence[Span]) -> Iterator[tuple[float, float]]:
    """Yield the times in which no server was up, between others."""
    for ended in (span.until for span in up):
        if not any(span.since <= ended < span.until for span in up):
            yield ended, min((span.since for span in up if span.since > ended), default=inf)


class Record:
    """What happened to the site."""

    def __init__(self) -> None:
        self.up: list[Span] = []
        """The web server accepted connections, and somebody had been told of it."""
        self.duty: list[Span] = []
        """Its agent ran and wasn't leaving, and no person had drained it."""
        self.away: list[Span] = []
        """HAProxy was stopped by somebody else and didn't accept connections yet."""
        self.blind: list[Span] = []
        """`gossip-lb` didn't run: HAProxy had the servers that it knew, and its own checks."""
        self.frozen: list[Span] = []
        """A person had ordered that nothing changes."""

    def excuse(self, failure: Failure) -> str:
        """Return why the product could not have prevented `failure`; empty if it could."""
        if failure.problem.startswith(WRONG_SERVICE):
            return ""
        pool = pool_of(failure)
        start, end = failure.start, failure.end
        silent = SILENCE if failure.server else 0.0
        up = [span for span in self.up if span.pool == pool]
        if any(span.touches(start - silent, end) for span in self.away):
            return "HAProxy was stopped meanwhile"
        if failure.server and any(
            span.server == failure.server and start - silent <= span.until <= end + DYING for span in self.up
        ):
            return "the connection ended with its server"
        deaths = [span.until for span in up if span.killed and span.until <= end]
        if failure.kind not in REPEATABLE and any(start <= death + DYING for death in deaths):
            return "in progress at a server that was killed"
        able = [span for span in up if span.covers(start, end)]
        if not able:
            return "no server was up"
        surprises = [(death, death, "a server died") for death in deaths]
        surprises += [(span.until, span.until, "a server could not wait") for span in up if span.waited]
        surprises += [(since, until, "no server had been up") for since, until in _gaps(up)]
        surprises += [(span.since, span.until, "gossip-lb didn't run") for span in self.blind]
        for since, until, what in surprises:
            # Whoever came back since is as unknown as one that is new.
            steady = {span.server for span in able if span.since <= since}
            known = min(since + UNNOTICED, start)
            if since <= end and start < until + REACTION and not self._served(pool, steady, since, known):
                return f"{what}, and the others that were up weren't in service yet, or no longer"
        for freeze in self.frozen:
            back = max(freeze.since, start - REACTION)
            known = {span.server for span in able if span.since <= back}
            served = self._served(pool, known, freeze.since, freeze.since)
            if freeze.touches(start - REACTION, end) and not served:
                return "only servers were up that came during a freeze"
        return ""

    def _served(self, pool: str, servers: Collection[str], moment: float, until: float) -> bool:
        """Return whether one of them had been in service for a while at `moment`, and was `until` then."""
        end = max(moment, until)
        duty = (span for span in self.duty if span.pool == pool and span.server in servers)
        return any(span.covers(moment - REACTION, end) for span in duty)
