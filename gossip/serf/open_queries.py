"""Collects the acks and responses to queries that this node has sent (Serf `query.go`).

At most one ack and one response are reported per member, even if relays deliver duplicates. Members that join
while a query is running may reply too. The number of replies per query is limited, because a peer can make up
any number of member names.
"""

from collections.abc import Callable
from math import ceil, log10

from msgspec import Struct

from gossip.errors import LocalProtocolError
from gossip.serf.effects import Effect, QueryAcked, QueryAnswered, QueryFinished
from gossip.serf.queries import WANTS_ACK
from gossip.swim.timers import Deadlines, Timer
from gossip.wire.serf_messages import Query, QueryResponse


class QueryEnds(Timer, frozen=True, gc=False):
    """Timer for the deadline of the outgoing query identified by `token`."""

    token: int


MAX_OPEN_QUERIES = 256
"""Maximum number of outgoing queries that can run at the same time."""
MAX_EXTRA_REPLIES = 1024
"""How many more replies a query accepts than there were live members when it was sent. Serf has no limit."""
TIMEOUT_MULT = 16
"""Multiplier for the default query timeout; see `default_timeout`."""


def default_timeout(gossip_interval: float, alive: int) -> float:
    """Return Serf's default query timeout in seconds: gossip_interval * 16 * ceil(log10(alive + 1))."""
    return gossip_interval * TIMEOUT_MULT * ceil(log10(alive + 1))


class OpenQuery:
    """An outgoing query that has not reached its deadline, and the members that have replied to it."""

    __slots__ = ("acked", "answered", "id", "limit", "ltime")

    def __init__(self, query: Query, alive: int) -> None:
        self.ltime = query.ltime
        self.id = query.id
        self.limit = alive + MAX_EXTRA_REPLIES  # applies separately to acks and to responses
        self.acked: dict[str, None] = {}
        self.answered: dict[str, None] = {}


class OpenQueries(Struct, eq=False):
    """The outgoing queries that are still collecting replies. Each is identified by a token."""

    _deadlines: Deadlines
    _emit: Callable[[Effect], None]
    late: int = 0  # replies that arrived after the deadline, or for an unknown query
    _last_token: int = 0
    _by_token: dict[int, OpenQuery] = {}

    def check_room(self) -> None:
        """Raise LocalProtocolError if `MAX_OPEN_QUERIES` queries are already running."""
        if len(self._by_token) >= MAX_OPEN_QUERIES:
            raise LocalProtocolError(
                f"cannot query: {MAX_OPEN_QUERIES} queries are already running on this agent"
            )

    def open(self, query: Query, alive: int, now: float) -> int:
        """Start collecting replies to `query`; return its token. `alive` is the number of live members."""
        self._last_token += 1
        self._by_token[self._last_token] = OpenQuery(query, alive)
        self._deadlines.set(QueryEnds(self._last_token), now + query.timeout_ns / 1e9)
        return self._last_token

    def receive(self, response: QueryResponse) -> None:
        """Report an ack or a response, unless it is late, a duplicate or over the limit."""
        for token, query in self._by_token.items():
            if (query.ltime, query.id) == (response.ltime, response.id):
                self._count(token, query, response)
                return
        self.late += 1

    def finish(self, token: int) -> None:
        """End a query whose deadline has passed."""
        del self._by_token[token]
        self._emit(QueryFinished(token))

    def _count(self, token: int, query: OpenQuery, response: QueryResponse) -> None:
        is_ack = bool(response.flags & WANTS_ACK)
        replied = query.acked if is_ack else query.answered
        if response.origin in replied or len(replied) >= query.limit:
            return
        replied[response.origin] = None
        if is_ack:
            self._emit(QueryAcked(token, response.origin))
        else:
            self._emit(QueryAnswered(token, response.origin, response.payload or b""))
