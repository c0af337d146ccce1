"""Serf's three broadcast queues: intents, queries and user events (Serf `delegate.go`).

A packet is filled with intents first, then queries, then user events. Serf's layer owns the queues, but SWIM
decides when packets are sent and how many times each broadcast is retransmitted.

Queue depths are checked every 30 s, and a backed-up queue is reported with `QueueDeep` (docs/protocol 5.14;
Serf `serf.go`, checkQueueDepth).
"""

from collections.abc import Callable

from gossip.serf.config import SerfConfig
from gossip.serf.effects import Effect, QueueDeep
from gossip.swim.config import retransmit_limit, transmissions
from gossip.swim.context import Runtime
from gossip.swim.dissemination import BroadcastQueue, packed_size
from gossip.swim.piggyback import longest_broadcast
from gossip.swim.timers import Timer
from gossip.wire.messages import USER


class QueueCheckDue(Timer, frozen=True, gc=False):
    """Timer for the periodic check of the queue depths."""


QUEUE_CHECK = QueueCheckDue()


class Broadcasts:
    """Holds the three broadcast queues, and issues tokens for tracking when a broadcast has finished."""

    __slots__ = (
        "_config",
        "_deadlines",
        "_dropped_before",
        "_emit",
        "_last_token",
        "events",
        "intents",
        "queries",
    )

    def __init__(
        self, config: SerfConfig, runtime: Runtime, emit: Callable[[Effect], None], now: float
    ) -> None:
        """Create empty queues and schedule the first depth check.

        The tokens of finished broadcasts go to `runtime.finished`. `QueueDeep` effects go to `emit`.
        """
        self._config = config
        self._deadlines = runtime.deadlines
        self._emit = emit
        self._last_token = 0
        self._dropped_before = {"intent": 0, "query": 0, "event": 0}  # totals at the last check
        finished = runtime.finished
        longest = longest_broadcast(config.swim)
        self.intents = BroadcastQueue(config.max_queue_depth, longest, finished, runtime.backlog)
        self.queries = BroadcastQueue(config.max_queue_depth, longest, finished, runtime.backlog)
        self.events = BroadcastQueue(config.max_queue_depth, longest, finished, runtime.backlog)
        self._deadlines.set(QUEUE_CHECK, now + config.queue_check_interval)

    def send(self, queue: BroadcastQueue, message: bytes, token: int = 0) -> None:
        """Add `message` to `queue`, to be gossiped to all members.

        A non-zero `token` is reported when the broadcast has finished. The caller must wake SWIM after
        handling its input, so that the queued messages are sent.
        """
        queue.enqueue(USER + message, token=token)

    @property
    def queues(self) -> tuple[BroadcastQueue, BroadcastQueue, BroadcastQueue]:
        """The queues, in the order in which packets are filled."""
        return self.intents, self.queries, self.events

    def pending(self) -> int:
        """Return the number of queued broadcasts."""
        return len(self.intents) + len(self.queries) + len(self.events)

    def dropped(self) -> int:
        """Return how many broadcasts have been dropped because their queue was full."""
        return sum(queue.dropped for queue in self.queues)

    def check(self, now: float) -> None:
        """Report each queue that has reached the warning depth or dropped broadcasts since the last check.

        Serf also prunes its queues at this point. That is not needed here, because the queues enforce their
        limit on every insert.
        """
        self._deadlines.set(QUEUE_CHECK, now + self._config.queue_check_interval)
        for name, queue in zip(self._dropped_before, self.queues, strict=True):
            dropped = queue.dropped - self._dropped_before[name]
            self._dropped_before[name] = queue.dropped
            if dropped or len(queue) >= self._config.queue_depth_warning:
                self._emit(QueueDeep(name, len(queue), dropped))

    def take(self, budget: int, room: int, members: int) -> list[bytes]:
        """Return at most `room` broadcasts that fit into `budget` bytes, for a cluster of `members`."""
        limit = transmissions(self._config.swim, members)
        known = retransmit_limit(self._config.swim.retransmit_mult, members)
        taken: list[bytes] = []
        for queue in self.queues:
            if len(queue):
                parts = queue.take(budget, limit, room - len(taken), known)
                budget -= packed_size(parts)
                taken += parts
        return taken

    def new_token(self) -> int:
        """Return a token that no other broadcast of this node has."""
        self._last_token += 1
        return self._last_token
