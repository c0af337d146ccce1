"""Decides the response to `gossip.drain.protocol.DRAIN`. This module does no I/O.

An agent sends that query when it leaves, and so does a deploy that has no room for a hold. The leave or
the renamed tag has already made the policy drain the servers (`lb.policy.rules`). The response follows when
they have no request left. If no other server can take over, the response waits until one can or the query
times out: in a rolling restart, the server that left just before is about to return.

`lb.queries.drain_progress` judges the drain. This module translates its verdict into the query's responses.
"""

import math
from collections.abc import Collection, Iterable

from gossip.drain.hold_query import Report, Verdict
from gossip.drain.protocol import (
    ALONE,
    COVERED,
    CUT,
    DRAINED,
    LAST,
    NOT_MINE,
    REASON_SEPARATOR,
    RELEASE_TIME,
    SERVING,
    names_of,
)
from lb.policy.page_drains import GRACE_PERIOD
from lb.policy.plan import Server
from lb.policy.snapshot import Policy, PolicySnapshot
from lb.policy.view import Servers
from lb.queries.drain_progress import NOT_DRAINED, DrainProgress

SUCCESSOR_TIME = 1.0
"""Seconds for which the only server of a backend waits for another one, which may have just been started."""
REPLACEMENT_TIME = 30.0
"""Seconds after a leave in which that server is expected back. The next member that leaves waits for it."""
MAX_REASON = 300
_RESPONSES = {Verdict.YES: DRAINED, Verdict.NOT_MINE: NOT_MINE, Verdict.ONLY: LAST, Verdict.NEEDED: LAST}


class Leave:
    """The drain of one member's `servers`. The member gets a response by `deadline`.

    A member that `is_deploy` keeps running, and asks again unless it gets a final response.
    """

    def __init__(
        self, name: str, servers: Collection[Server], deadline: float, now: float, *, is_deploy: bool = False
    ) -> None:
        self.name = name
        self.servers = servers
        self.deadline = deadline
        self.began = now
        self.is_deploy = is_deploy
        self.replaceable_in: frozenset[str] = frozenset()  # backends that have or expect another server
        self.progress = DrainProgress()
        self._report = Report(Verdict.PENDING, NOT_DRAINED) if servers else Report(Verdict.NOT_MINE)

    def observe(self, views: Servers, decisions: PolicySnapshot) -> None:
        """Take one poll of the load balancer."""
        if self.servers:
            self.progress.observe(self.servers, views, decisions, self.replaceable_in)
            self._report = self.progress.report()
        if not self.is_deploy and any(server.key in decisions.in_grace_period for server in self.servers):
            # The first query times out before the grace period ends. The member's later queries do not.
            self.deadline = max(self.deadline, self.began + GRACE_PERIOD + RELEASE_TIME)

    def is_final(self, now: float) -> bool:
        """Return whether the member should get its response now."""
        if now >= self.deadline:
            return True
        if self._report.verdict is Verdict.ONLY:
            return now >= self.began + SUCCESSOR_TIME
        return self._report.verdict.is_final

    def response(self, blocker: str = "") -> bytes:
        """Return the response. `blocker` says why the load balancer applies no changes, if it does not."""
        report = self._report
        if not self.is_deploy or report.verdict not in (Verdict.PENDING, Verdict.NEEDED):
            covered = COVERED if self.progress.is_covered and not self.is_deploy else b""
            return _RESPONSES.get(report.verdict, CUT + b" %d" % report.requests + covered)
        reason = blocker.encode() or (ALONE if self.progress.is_alone else report.reason.encode())
        return SERVING + REASON_SEPARATOR + reason[:MAX_REASON]


class Departures:
    """Remembers who has left each backend, so that the next member knows whether a replacement will come."""

    def __init__(self, restored: Iterable[Server] = (), now: float = 0.0) -> None:
        """Start at `now`. In a backend with `restored` servers, any member may have left just before."""
        self._began = now
        self._restored = frozenset(server.backend for server in restored)
        self._left: dict[str, dict[str, float]] = {}  # backend -> the last two members that left, and when

    def begin(
        self, name: str, servers: Collection[Server], deadline: float, now: float, payload: bytes = b""
    ) -> Leave:
        """Start to follow the member `name`. `servers` are the plan's, and `payload` is the query's."""
        services = names_of(payload)
        own = (each for each in servers if each.member == name)
        mine = [each for each in own if services is None or each.backend in services]
        leave = Leave(name, mine, deadline, now, is_deploy=bool(payload))
        backends = {each.backend for each in mine}
        leave.replaceable_in = frozenset(b for b in backends if self._expects_other(b, leave, servers, now))
        return leave

    def release(self, leave: Leave, policy: Policy, now: float) -> None:
        """Record that the member has its response, and may stop its servers."""
        backends = {server.backend for server in leave.servers}
        if not leave.is_deploy:  # it may leave before its servers were added, and return as soon as any other
            backends.update(policy.snapshot.backends_of(leave.name))
        for backend in backends:
            others = [each for each in self._left.get(backend, {}).items() if each[0] != leave.name]
            self._left[backend] = dict((*others[-1:], (leave.name, now)))
        policy.note_release(leave.name, backends, math.inf if leave.is_deploy else now + RELEASE_TIME)

    def _expects_other(self, backend: str, leave: Leave, servers: Collection[Server], now: float) -> bool:
        """Return whether `backend` has a server of another member, or is about to have one."""
        # A deploy would wait for all of that time, on a guess.
        if backend in self._restored and now < self._began + REPLACEMENT_TIME and not leave.is_deploy:
            return True
        returning = {who for who, at in self._left.get(backend, {}).items() if now < at + REPLACEMENT_TIME}
        weighted = {server.member for server in servers if server.backend == backend and server.weight}
        return bool((returning | weighted) - {leave.name})
