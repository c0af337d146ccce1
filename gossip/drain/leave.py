"""Decides when a leaving agent queries the load balancers, and when its application may stop. No I/O.

The agent sends the drain query (see `gossip.drain.protocol`) and waits until every load balancer has
responded, left or failed, or until the deadline. Serf delivers a query at most once, so each retry is a new
query. A response to any of these queries counts. The agent also waits briefly for a load balancer that has
just left, because it may be restarting.

A load balancer responds within a few seconds, even if requests are still in flight. The agent then
queries that load balancer again, so that those requests get the whole `leave_timeout`.

A leave may also have a *longer timeout*, which applies only while other servers do the member's work. A
backend's only server does not get that time: one open WebSocket would keep all other clients waiting.

A confirmed drain lasts for `RELEASE_TIME`. Later, the load balancer may use the server again as its last
server. So if another load balancer has kept the agent waiting for longer, the confirmation must be repeated.

A load balancer that is managed by Serf event handlers has only the tag ``role=lb`` and cannot respond. Its
scripts run after the member has left, once Serf has coalesced events for one to three seconds. The agent
therefore waits for `SCRIPT_TIME` after its leave broadcast.
"""

from collections.abc import Iterable, Sequence

from gossip.drain import protocol
from gossip.drain.protocol import (
    COVERED,
    CUT,
    DRAIN,
    DRAINED,
    NOT_MINE,
    QUERY_TIMEOUT,
    RELEASE_TIME,
    SCRIPT_TIME,
    TAG,
)
from gossip.serf.effects import Effect, MemberFailed, MemberJoined, MemberLeft
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.queries import QueryRequest

RESTART_TIME = 5.0
"""Seconds for which a load balancer that has left is assumed to be restarting, with HAProxy still serving."""


class LeaveProgress:
    """Tracks the load balancers that may still send requests to a leaving member.

    Call `due_query` after each input and at `next_query_at`, until none is `pending` or until the `deadline`.

    Attributes:
        pending: The load balancers to wait for.
        busy: The load balancers that have responded, but have not drained the member's servers.
        script_time: Seconds to wait after the start of the leave broadcast.
    """

    def __init__(
        self, members: Sequence[SerfMember], timeout: float, now: float, longer_timeout: float = 0.0
    ) -> None:
        """Begin a leave that may take `timeout` seconds. The first of `members` is the one that leaves."""
        me, *others = members
        # A leaving load balancer still responds, and its HAProxy may keep running during a restart.
        alive = [m for m in others if m.status in (MemberStatus.ALIVE, MemberStatus.LEAVING)]
        self._returning = {} if TAG in me.tags else _find_returning(others, now)
        self.pending = {member.name for member in alive if TAG in member.tags} | self._returning.keys()
        self.busy: set[str] = set()
        self._confirmed_at: dict[str, float] = {}
        has_scripts = any(protocol.is_script_balancer(member.tags) for member in alive)
        is_balancer = me.tags.get(protocol.ROLE) == protocol.BALANCER
        self.script_time = SCRIPT_TIME if has_scripts and not is_balancer else 0.0
        self._deadline = now + timeout - self.script_time
        self._later_deadline = now + max(timeout, longer_timeout) - self.script_time
        self._covered: set[str] = set()  # the load balancers that need none of the member's servers
        self._query_timeout = min(QUERY_TIMEOUT, timeout)
        self.next_query_at = self._round_began = now

    @property
    def deadline(self) -> float:
        """The time at which the leave broadcast must begin. Each input can move it, even into the past."""
        is_covered = bool(self.pending) and self.pending <= self._covered
        return self._later_deadline if is_covered else self._deadline

    def due_query(self, now: float) -> QueryRequest | None:
        """Return the query to send now, if any."""
        if now < self.next_query_at:
            return None
        for name, until in self._returning.items():
            if now >= until:
                self._finish_round_for(name, now)
        if not self.pending:
            return None
        times = (self._round_began + offset for offset in protocol.query_times())
        self.next_query_at = next(at for at in times if at > now)
        return QueryRequest(name=DRAIN, tags={TAG: "."}, wants_acks=False, timeout=self._query_timeout)

    def note_response(self, balancer: str, payload: bytes, now: float) -> None:
        """Take a response to any query of this leave."""
        if balancer not in self.pending:
            return
        if payload in (DRAINED, NOT_MINE):
            self.busy.discard(balancer)
        else:
            self.busy.add(balancer)
        if payload == DRAINED:
            self._confirmed_at[balancer] = now
        if payload == DRAINED or payload.endswith(COVERED):
            self._covered.add(balancer)
        else:
            self._covered.discard(balancer)
        has_requests = payload.startswith(CUT)
        if not has_requests:
            self._finish_round_for(balancer, now)

    def observe(self, effects: Iterable[Effect], now: float) -> None:
        """Take the effects of the leaving member's node."""
        for effect in effects:
            if isinstance(effect, MemberJoined):
                self._returning.pop(effect.member.name, None)
            elif isinstance(effect, MemberLeft | MemberFailed):  # it can no longer respond
                self._confirmed_at.pop(effect.member.name, None)
                self._finish_round_for(effect.member.name, now)

    def _finish_round_for(self, balancer: str, now: float) -> None:
        if self.pending == {balancer}:
            self._start_next_round(now)
        else:
            self.pending.discard(balancer)

    def _start_next_round(self, now: float) -> None:
        """Wait only for the load balancers whose confirmation is too old, which may be none."""
        self.pending = {name for name, at in self._confirmed_at.items() if now >= at + RELEASE_TIME}
        for name in self.pending:
            del self._confirmed_at[name]
        self.next_query_at = self._round_began = now


def _find_returning(members: Iterable[SerfMember], now: float) -> dict[str, float]:
    """Return the load balancers that may be restarting, each with the time until which to wait for it."""
    gone = (m for m in members if m.status is MemberStatus.LEFT and TAG in m.tags)
    return {m.name: m.changed_at + RESTART_TIME for m in gone if now < m.changed_at + RESTART_TIME}
