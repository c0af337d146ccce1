"""Decides the response to `gossip.drain.protocol.DRAIN`. This module does no I/O.

An agent sends that query when it leaves, and so does ``gossip deploy`` of an earlier release. The leave or
the renamed tag has already made the policy drain the servers (`lb.policy.rules`). The response follows when
they have no request left. If no other server can take over, the response waits until one can or the query
times out: in a rolling restart, the server that left just before is about to return.
"""

import math
from collections.abc import Collection, Iterable

from gossip.drain.protocol import ALONE, CUT, DRAINED, LAST, NOT_MINE, REASON_SEPARATOR, SERVING, names_of
from lb.policy.plan import Server
from lb.policy.reconciler import Reconciler
from lb.policy.usage import ServerUsage, Usage

IDLE_POLLS = 3
"""Consecutive polls that must find no request.

A request that is being passed on is not counted for a moment.
"""
SUCCESSOR_TIME = 1.0
"""Seconds for which the only server of a backend waits for another one, which may have just been started."""
RETURN_TIME = 30.0
"""Seconds after a leave in which that server is expected back. The next member that leaves waits for it."""
RELEASE_TIME = 1.0
"""Seconds from our response until the member should have stopped its servers.

A member that stays longer is waiting for another load balancer, which has released a different member. If
both load balancers insisted, both members would wait until their timeouts, and then stop together.
"""
MAX_REASON = 300


class StickyClients:
    """Notices clients whose session leads them to a drained server, from the server's count of responses."""

    def __init__(self) -> None:
        self.were_seen = False
        self._expected: int | None = None  # the count when the requests in flight have finished

    def observe(self, drained: Collection[ServerUsage]) -> None:
        """Take one poll of servers that get no new requests from load balancing."""
        responses = sum(each.responses or 0 for each in drained)
        if self._expected is None:
            self._expected = responses + sum(each.requests for each in drained)
        self.were_seen |= responses > self._expected


class LeaveProgress:
    """How far the drain of one member's `servers` has come. The member gets a response by `deadline`.

    A member that `is_deploy` keeps running, and asks again unless it gets a final response.
    """

    def __init__(
        self,
        name: str,
        servers: frozenset[tuple[str, str]],
        deadline: float,
        now: float,
        *,
        is_deploy: bool = False,
    ) -> None:
        self.name = name
        self.servers = servers
        self.deadline = deadline
        self.began = now
        self.is_deploy = is_deploy
        self.status = CUT
        self.idle_polls = 0
        self.serving_in: frozenset[str] = frozenset()  # backends in which the member still gets requests
        self.sole_server_in: frozenset[str] = frozenset()  # backends that have no server of another member
        self.sticky_clients = StickyClients()

    @property
    def _is_irreplaceable(self) -> bool:
        return self.status == LAST and self.serving_in <= self.sole_server_in

    def is_final(self, now: float) -> bool:
        """Return whether the member should get its response now."""
        is_irreplaceable = self._is_irreplaceable and now >= self.began + SUCCESSOR_TIME
        return is_irreplaceable or self.idle_polls == IDLE_POLLS or now >= self.deadline

    def observe(self, usage: Usage) -> None:
        """Update `status` with one poll of the load balancer."""
        mine = {name: usage[name] for name in self.servers if name in usage}
        usable = {name for name, each in mine.items() if each.traffic.is_usable}
        self.serving_in = frozenset(backend for backend, _ in usable)
        if not usable:
            self.sticky_clients.observe(mine.values())
        requests = {name: each.requests + each.old_requests for name, each in mine.items()}
        self.idle_polls = 0 if usable or any(requests.values()) else self.idle_polls + 1
        has_replacement = any(
            name[0] in self.serving_in and name not in mine and each.traffic.gets_requests
            for name, each in usage.items()
        )
        # The requests of a drained server will end. A server that stays in rotation always has some.
        is_finishing = any(count for name, count in requests.items() if name not in usable)
        if self.idle_polls == IDLE_POLLS:
            self.status = DRAINED
        elif usable and not has_replacement and not is_finishing:
            self.status = LAST
        else:
            self.status = CUT + b" %d" % sum(requests.values())

    def response(self, blocker: str) -> bytes:
        """Return the response.

        `blocker` says why the load balancer cannot drain the servers, if it cannot.
        """
        if not self.is_deploy or not self.serving_in or self._is_irreplaceable:
            return self.status
        reason = blocker.encode() or (ALONE if self.status == LAST else b"it is not drained yet")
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
    ) -> LeaveProgress:
        """Start to follow the member `name`. `servers` are the plan's, and `payload` is the query's."""
        services = names_of(payload)
        mine = frozenset(
            (each.backend, each.name)
            for each in servers
            if each.member == name and (services is None or each.backend in services)
        )
        leave = LeaveProgress(name, mine, deadline, now, is_deploy=bool(payload))
        if not mine:
            leave.status = NOT_MINE
        leave.serving_in = frozenset(backend for backend, _ in mine)
        leave.sole_server_in = frozenset(
            backend for backend in leave.serving_in if not self._expects_other(backend, leave, servers, now)
        )
        return leave

    def release(self, leave: LeaveProgress, decisions: Reconciler, now: float) -> None:
        """Record that the member has its response, and may stop its servers."""
        backends = {backend for backend, _ in leave.servers}
        if not leave.is_deploy:  # it may leave before its servers were added, and return as soon as any other
            backends.update(decisions.services_of(leave.name) or ())
        for backend in backends:
            others = [each for each in self._left.get(backend, {}).items() if each[0] != leave.name]
            self._left[backend] = dict((*others[-1:], (leave.name, now)))
        decisions.note_release(leave.name, backends, math.inf if leave.is_deploy else now + RELEASE_TIME)

    def _expects_other(
        self, backend: str, leave: LeaveProgress, servers: Collection[Server], now: float
    ) -> bool:
        """Return whether `backend` has a server of another member, or is about to have one."""
        # A deploy would wait for all of that time, on a guess.
        if backend in self._restored and now < self._began + RETURN_TIME and not leave.is_deploy:
            return True
        returning = {who for who, at in self._left.get(backend, {}).items() if now < at + RETURN_TIME}
        weighted = {server.member for server in servers if server.backend == backend and server.weight}
        return bool((returning | weighted) - {leave.name})
