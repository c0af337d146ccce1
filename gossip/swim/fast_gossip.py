"""Fast gossip: sends a new broadcast at once, instead of at the next gossip tick.

With ticks alone, every hop of a broadcast waits for a timer. With fast gossip, a node that queues a new
broadcast immediately sends one packet to several members, which is called a *round*. Every receiver does the
same, so the broadcast crosses the cluster in a few network latencies.

A round counts as a single transmission. The ticks send the remaining transmissions as usual, and so repair
what a round loses. A broadcast that gets no round travels by ticks alone.

In a small cluster, the author of a user event or a tag change has sent it to every member (see
`gossip.serf.direct`). Such a broadcast gets a smaller *repair round*, which replaces lost copies.

Ticks are better under load, because they put many broadcasts into one packet. Three rules fall back to them:

1. Each round takes a token from a bucket. This limits the extra datagrams, whatever peers send.
2. If a new broadcast finds the bucket empty, rounds stop until `QUIET_PERIOD` passes without a new broadcast.
   A node starts in this state, so that a cluster that boots uses only ticks.
3. The same applies if this node's timers are late, because its machine is then overloaded.
"""

from gossip.swim.awareness import LocalHealth
from gossip.swim.config import SwimConfig, fast_fanout
from gossip.swim.member_table import MemberTable
from gossip.swim.piggyback import Piggyback
from gossip.wire.messages import MemberState

MAX_BURST_ROUNDS = 8
"""The size of the token bucket. A leave takes three rounds, and a crash up to four."""
REPAIR_FANOUT = 2
"""The recipients of a repair round. The rounds of all members together replace 85% of the lost copies."""
QUIET_PERIOD = 1.0
"""Seconds without a new broadcast after which a node that fell back to ticks has a token again."""
MAX_LAG_IN_TICKS = 0.5
"""The highest timer lag at which rounds are sent, in gossip intervals. This is the mean wait for a tick."""


class FastGossip:
    """Sends a round for each input that queued a new broadcast, unless the node is busy."""

    __slots__ = ("_config", "_health", "_piggyback", "_table", "_tokens", "_tokens_at")

    def __init__(
        self, config: SwimConfig, table: MemberTable, piggyback: Piggyback, health: LocalHealth, now: float
    ) -> None:
        self._config = config
        self._table = table
        self._piggyback = piggyback
        self._health = health
        self._tokens: float
        self._tokens_at: float
        self._fall_back(now)

    def send_new_broadcasts(self, now: float) -> None:
        """Send a round. Call this only if a queued broadcast has never been sent."""
        if not self._table.has_others_alive():
            return
        refill = (now - self._tokens_at) * self._config.fast_gossip_rate
        tokens = min(self._tokens + refill, MAX_BURST_ROUNDS)
        is_overloaded = self._health.lag(now) > MAX_LAG_IN_TICKS * self._config.gossip_interval
        if tokens < 1 or is_overloaded:
            self._fall_back(now)
            return
        self._tokens, self._tokens_at = tokens - 1, now
        fanout = fast_fanout(len(self._table)) if self._needs_full_round(now) else REPAIR_FANOUT
        self._piggyback.gossip_to(*self._table.next_gossip_targets(fanout, self._table.is_live_peer))

    def _needs_full_round(self, now: float) -> bool:
        peers = len(self._table) - 1
        if not self._config.direct_rate or peers > self._config.max_recipients:
            return True
        return self._piggyback.needs_full_round(lambda key: self._is_update(key, now))

    def _is_update(self, key: object, now: float) -> bool:
        """Return whether the broadcast with this `key` is about a peer that was alive, and still is."""
        member = self._table.by_name.get(key) if isinstance(key, str) else None
        if member is None or member is self._table.me:
            return False
        return member.state is MemberState.ALIVE and member.since < now

    def _fall_back(self, now: float) -> None:
        """Empty the bucket so far that the next token is available after `QUIET_PERIOD`."""
        self._tokens = 1 - QUIET_PERIOD * self._config.fast_gossip_rate
        self._tokens_at = now
