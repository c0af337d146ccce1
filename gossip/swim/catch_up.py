"""Lets a load balancer learn what it has missed while it was cut off.

Gossip repeats news for about a second. A member that is cut off during that second learns the news only from
the periodic push/pull, which can take minutes. A load balancer must not route by old news for that long:

1. Whenever it has heard nothing for a moment, it pings a peer. Without these pings, a short outage between
   two probes would look like an ordinary silence.
2. If the silence lasts, the load balancer has been cut off. It keeps pinging.
3. It starts a push/pull with the first peer that acks.
4. It probes the members that this peer does not list as alive, because a push/pull does not mention a member
   that the peer has already forgotten.

These steps make a crashed member a suspect. If the other members have declared it failed already, they do not
confirm the suspicion, so that takes its longest time. Meanwhile the health check keeps requests away.

Only load balancers do this, because they are few. If all members did, an outage of the whole network would
end in a push/pull by every member. The messages are memberlist's ordinary ones, so the peer may be Serf.
"""

from collections.abc import Callable, Iterable
from math import inf

from msgspec import Struct

from gossip.swim.config import SwimConfig, push_pull_delay
from gossip.swim.delegate import Delegate
from gossip.swim.detector import FailureDetector
from gossip.swim.effects import Effect, OpenPushPull
from gossip.swim.member import ALIVE, Member
from gossip.swim.member_table import MemberTable
from gossip.swim.piggyback import Piggyback
from gossip.swim.pings import Pings
from gossip.swim.timers import Deadlines, Timer
from gossip.wire.messages import NodeState


class CatchUpDue(Timer, frozen=True, gc=False):
    """Fires when a load balancer should check how long it has heard nothing."""


CATCH_UP = CatchUpDue()

# These times are in probe intervals, which are seconds in the LAN profile.
PING_AFTER = 0.3
"""The silence after which a peer is pinged."""
OUTAGE_AFTER = 0.45
"""The silence that counts as an outage, which is after two pings. Gossip outlasts a shorter outage."""
PING_INTERVAL = 0.1
"""The time between two pings. A second ping keeps one lost packet from counting as an outage."""
MAX_PING_INTERVAL = 1.0
RETRY_AFTER = 1.0
"""The time after which a push/pull is repeated with another peer, if it has not finished."""

PING_BACKOFF = 0.1
"""During an outage, the time between two pings is this share of the outage so far."""
MAX_OPEN_PINGS = 8
"""The most recent pings whose acks count."""
MAX_ATTEMPTS = 3
"""Push/pulls for one outage. If TCP is blocked for good, more attempts would only fill the log."""
BURST = 8
"""Push/pulls that may follow each other at once."""
PUSH_PULLS_PER_PERIOD = 6
"""In the long run, the most push/pulls for each periodic push/pull, even if the network flaps."""
MAX_CHECKED = 8
"""Members that are probed after one push/pull. The detector needs its other checks to verify suspicions."""


class CatchUp(Struct, eq=False):
    """Notices that this load balancer was cut off, and then fetches the state of a peer."""

    _config: SwimConfig
    _table: MemberTable
    _detector: FailureDetector
    _pings: Pings
    _piggyback: Piggyback
    _delegate: Delegate
    _emit: Callable[[Effect], None]
    _deadlines: Deadlines
    _watching_since: float = -inf  # an earlier silence is not an outage
    _open_pings: dict[int, str] = {}  # the peer's name, by sequence number
    _attempts_left: int = 0
    _attempted_at: float | None = None  # None unless a push/pull since the outage is in progress
    _unlisted: dict[str, None] = {}  # members that the push/pull has not listed as alive so far
    _tokens: float = float(BURST)
    _tokens_at: float = -inf

    def start(self, now: float) -> None:
        """Begin to watch for outages, if this node is a load balancer and does not watch yet."""
        if CATCH_UP in self._deadlines or not self._delegate.is_balancer(self._table.me):
            return
        self._watching_since = now
        self._schedule(now, PING_AFTER)

    def handle_timeout(self, last_heard: float, now: float) -> None:
        """Ping a peer if the network has been silent since `last_heard`, or if a push/pull is needed."""
        if self._table.me.is_gone or not self._delegate.is_balancer(self._table.me):
            return
        if not self._table.has_others_alive():  # a node without peers looks for the cluster by other means
            self.start(now)
            return
        silent_since = max(last_heard, self._watching_since)
        silence = (now - silent_since) / self._config.probe_interval
        if now >= self._after(silent_since, OUTAGE_AFTER):
            self._attempts_left = MAX_ATTEMPTS
            self._attempted_at = None
            self._unlisted = {}
        if self._attempted_at is None:
            self._check_unlisted(now)
        if now >= self._after(silent_since, PING_AFTER) or self._needs_push_pull(now):
            self._ping()
            self._schedule(now, min(max(silence * PING_BACKOFF, PING_INTERVAL), MAX_PING_INTERVAL))
        else:
            self._schedule(silent_since, PING_AFTER)

    def receive_ack(self, seq: int, now: float) -> bool:
        """Start a push/pull with the sender if one is needed. Return whether `seq` is one of these pings."""
        name = self._open_pings.pop(seq, None)
        if name is None:
            return False
        peer = self._table.by_name.get(name)
        if peer is not None and self._needs_push_pull(now):
            self._tokens = self._available_tokens(now) - 1
            self._tokens_at = now
            self._attempts_left -= 1
            self._attempted_at = now
            self._unlisted = dict.fromkeys(each.name for each in self._table.live_peers(len(self._table)))
            self._emit(OpenPushPull(peer.address, peer.name, join=False))
        elif CATCH_UP in self._deadlines:
            self._schedule(now, PING_AFTER)  # saves the wake-up for a second ping
        return True

    def receive_rows(self, rows: Iterable[NodeState]) -> None:
        """Handle the member list of a push/pull that this node has initiated, or a chunk of that list."""
        if self._attempted_at is not None:
            self._attempts_left = 0
            self._attempted_at = None
        for row in rows:
            if row.state is ALIVE:
                self._unlisted.pop(row.name, None)

    def _needs_push_pull(self, now: float) -> bool:
        if not self._attempts_left or self._available_tokens(now) < 1:
            return False
        return self._attempted_at is None or now >= self._after(self._attempted_at, RETRY_AFTER)

    def _available_tokens(self, now: float) -> float:
        period = push_pull_delay(self._config.push_pull_interval, len(self._table))
        return min(self._tokens + (now - self._tokens_at) * PUSH_PULLS_PER_PERIOD / period, BURST)

    def _ping(self) -> None:
        # Another load balancer may have been cut off too, so it is the last resort.
        peers = self._table.choose(1, self._is_live_host) or self._table.choose(1, self._table.is_live_peer)
        seq = self._pings.new_seq()
        self._open_pings[seq] = peers[0].name
        if len(self._open_pings) > MAX_OPEN_PINGS:
            del self._open_pings[next(iter(self._open_pings))]
        self._piggyback.send_alone(peers[0].address, self._pings.direct(seq, peers[0].name))

    def _is_live_host(self, member: Member) -> bool:
        return self._table.is_live_peer(member) and not self._delegate.is_balancer(member)

    def _check_unlisted(self, now: float) -> None:
        known = filter(None, map(self._table.by_name.get, self._unlisted))
        for member in [each for each in known if not each.is_gone][:MAX_CHECKED]:
            self._detector.check(member, now)
        self._unlisted = {}

    def _after(self, start: float, intervals: float) -> float:
        return start + intervals * self._config.probe_interval

    def _schedule(self, start: float, intervals: float) -> None:
        self._deadlines.set(CATCH_UP, self._after(start, intervals))
