"""Decides whether a failed request violates the availability guarantee.

The guarantee is that no request fails while a server that could handle it is up. Everything that happened to
the site is recorded as time spans. For each failed request, `excuse` returns the reason why gossip-lb could
not have prevented the failure. A failure without such a reason is a bug. All times come from
`time.time`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from math import inf

import msgspec

from tests.support.load import Exchange

REACTION_TIME = 4.0
"""Seconds allowed for reacting to an unannounced event, such as a crash or a new server."""
DETECTION_TIME = 1.0
"""Seconds for which a crash may go undetected. A server that leaves then may not know it is the last."""
IDLE_TIME = 1.0
"""Seconds before a request in which its long-lived connection may have ended, if its age is not known."""
CLOSE_TIME = 0.2
"""Seconds that the kernel may need to close the connections of a process that was killed."""

POOLS = {"gRPC": "rpc", "TCP": "db"}
"""The backend for each kind of request that does not go to `web`."""
RETRYABLE = {"GET", "GET, closing", "GET over HTTP/2", "web socket, opened"}
"""The kinds of request that HAProxy may retry on another server if their server dies."""
LONG_LIVED = {"TCP", "web socket, opened", "web socket, message"}
"""The kinds of request whose connection stays on one server."""
WRONG_SERVICE = "answered by the wrong service"
SERVES_ALL = "web-3"
"""The one server that runs every service, because scenarios move it between backends."""


def pool_of(failure: Exchange) -> str:
    """Return the backend that the request was sent to."""
    return POOLS.get(failure.kind, "web")


def failures_among(exchanges: Sequence[Exchange]) -> list[Exchange]:
    """Return the failed requests. A response from another service fails: a name begins with its service."""
    for exchange in exchanges:
        if exchange.server and not exchange.server.startswith((f"{pool_of(exchange)}-", SERVES_ALL)):
            exchange.problem = f"{WRONG_SERVICE}: {exchange.server}"
    return [exchange for exchange in exchanges if exchange.problem]


class Span(msgspec.Struct):
    """A period in which a condition held for a server, or for the load balancer if `server` is empty."""

    server: str
    pool: str
    since: float
    until: float = inf
    killed: bool = False
    waited: bool = False
    """Whether the server left only after waiting the maximum time for a replacement."""

    def covers(self, start: float, end: float) -> bool:
        return self.since <= start and end <= self.until

    def touches(self, start: float, end: float) -> bool:
        return self.since <= end and start <= self.until


def _gaps(up: Sequence[Span]) -> Iterator[tuple[float, float]]:
    """Yield the gaps between spans, during which no server was up."""
    for ended in (span.until for span in up):
        if not any(span.since <= ended < span.until for span in up):
            yield ended, min((span.since for span in up if span.since > ended), default=inf)


class Record:
    """What happened to the site."""

    def __init__(self) -> None:
        self.up: list[Span] = []
        """The web server accepted connections and had been advertised."""
        self.duty: list[Span] = []
        """The server's agent was running and not leaving, and no operator had drained the server."""
        self.away: list[Span] = []
        """HAProxy had been stopped externally and did not accept connections yet."""
        self.blind: list[Span] = []
        """`gossip-lb` was not running, so HAProxy had only its last server list and its health checks."""
        self.frozen: list[Span] = []
        """An operator had frozen the configuration."""

    def excuse(self, failure: Exchange) -> str:
        """Return why gossip-lb could not have prevented `failure`, or "" if it could have."""
        if failure.problem.startswith(WRONG_SERVICE):
            return ""
        pool = pool_of(failure)
        start, end = failure.sent, failure.ended
        is_long_lived = failure.kind in LONG_LIVED and bool(failure.server)
        connected = min(start - IDLE_TIME if is_long_lived else start, failure.connected)
        up = [span for span in self.up if span.pool == pool]
        if any(span.touches(connected, end) for span in self.away):
            return "HAProxy was stopped meanwhile"
        if is_long_lived and any(
            span.server == failure.server and connected <= span.until <= end + CLOSE_TIME for span in self.up
        ):
            return "the connection ended with its server"
        deaths = [span.until for span in up if span.killed and span.until <= end]
        if failure.kind not in RETRYABLE and any(start <= death + CLOSE_TIME for death in deaths):
            return "in progress at a server that was killed"
        able = [span for span in up if span.covers(start, end)]
        if not able:
            return "no server was up"
        surprises = [(death, death, "a server died") for death in deaths]
        surprises += [(span.until, span.until, "a server could not wait") for span in up if span.waited]
        surprises += [(since, until, "no server had been up") for since, until in _gaps(up)]
        surprises += [(span.since, span.until, "gossip-lb didn't run") for span in self.blind]
        for since, until, what in surprises:
            # A server that has come back since then is as unknown to HAProxy as a new server.
            steady = {span.server for span in able if span.since <= since}
            known = min(since + DETECTION_TIME, start)
            if (
                since <= end
                and start < until + REACTION_TIME
                and not self._served(pool, steady, since, known)
            ):
                return f"{what}, and the others that were up weren't in service yet, or no longer"
        for freeze in self.frozen:
            back = max(freeze.since, start - REACTION_TIME)
            known = {span.server for span in able if span.since <= back}
            served = self._served(pool, known, freeze.since, freeze.since)
            if freeze.touches(start - REACTION_TIME, end) and not served:
                return "only servers were up that came during a freeze"
        return ""

    def _served(self, pool: str, servers: Collection[str], moment: float, until: float) -> bool:
        """Return whether a server had been in rotation for a while at `moment`, and stayed until `until`."""
        end = max(moment, until)
        duty = (span for span in self.duty if span.pool == pool and span.server in servers)
        return any(span.covers(moment - REACTION_TIME, end) for span in duty)
