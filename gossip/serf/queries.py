"""Types for outgoing and incoming queries, and de-duplication of received queries (docs/protocol 5.6)."""

from collections.abc import Mapping

from msgspec import Struct

from gossip.serf.config import SerfConfig
from gossip.serf.dedup import RecentTimes
from gossip.serf.lamport import LamportClock
from gossip.wire.serf_messages import Query

WANTS_ACK = 1
"""In a query, this flag requests an ack from each matching member. In a response, it marks such an ack."""
NO_REBROADCAST = 2
"""Query flag that tells receivers not to rebroadcast the query."""
INTERNAL_PREFIX = "_serf_"
"""Name prefix of internal queries, which agents respond to themselves."""


class QueryRequest(Struct, frozen=True, kw_only=True):
    """A query to send. `timeout` is in seconds; None selects a default based on the cluster size."""

    name: str
    payload: bytes = b""
    nodes: tuple[str, ...] = ()  # if not empty, only these members respond
    tags: Mapping[str, str] = {}  # only members whose tags match these regular expressions
    wants_acks: bool = True
    relay_factor: int = 0  # how many other members relay each reply, from 0 to 255
    timeout: float | None = None


class IncomingQuery(Struct, frozen=True, gc=False):
    """A received query that this member can respond to until `deadline` (in monotonic seconds)."""

    ltime: int
    id: int
    name: str
    payload: bytes
    source_node: str
    addr: bytes
    port: int
    relay_factor: int
    deadline: float

    @property
    def is_internal(self) -> bool:
        """Whether this is an internal query, which the agent handles itself and hides from users."""
        return self.name.startswith(INTERNAL_PREFIX)


class Queries:
    """Holds the Lamport clock for queries and the buffer of recently seen queries."""

    __slots__ = ("clock", "recent")

    def __init__(self, config: SerfConfig, last: int = 0) -> None:
        """Resume after `last`, the last query time of the previous run. Queries up to `last` are ignored."""
        self.clock = LamportClock(last)
        self.recent: RecentTimes[int] = RecentTimes(config.buffered_times, config.buffered_messages, 0)
        self.recent.minimum = self.clock.time if last else 0

    def receive(self, query: Query) -> bool:
        """Witness the Lamport time of `query`; return whether the query is new.

        Raises:
            RemoteProtocolError: the query's Lamport time is out of range, or the query buffer is full.
        """
        time = self.clock.after(query.ltime)
        is_news = self.recent.add_if_new(query.ltime, query.id, time)
        self.clock.time = time  # set last, so that a rejected query does not advance the clock
        return is_news

    def is_known(self, query: Query) -> bool:
        """Return whether `query` is a duplicate or too old, without recording it.

        Raises:
            RemoteProtocolError: the query's Lamport time is out of range.
        """
        return self.recent.is_known(query.ltime, query.id, self.clock.after(query.ltime))
