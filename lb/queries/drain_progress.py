"""Decides whether a member's servers are drained, for deploys, drains and leaves alike. No I/O.

The policy (`lb.policy.rules`) drains the servers. This module only judges what the load balancer shows. The
first of these rules that applies decides:

1. `Verdict.PENDING`: the policy's decision has not taken effect.
2. `Verdict.NEEDED`: a server stays in rotation until another server is healthy.
3. `Verdict.BUSY`: a drained server is in its grace period (`lb.policy.page_drains`).
4. `Verdict.PENDING`: clients with a sticky session still reach a drained server.
5. `Verdict.BUSY`: a drained server has requests, or has had none for fewer than `IDLE_POLLS` polls.
6. `Verdict.ONLY` if a server stays in rotation because nothing could replace it, and otherwise `Verdict.YES`.
"""

from collections.abc import Collection, Container, Iterable, Mapping, Sequence

from gossip.drain.hold_query import Report, Verdict
from lb.policy.plan import Server
from lb.policy.snapshot import PolicySnapshot
from lb.policy.view import Servers, ServerView, Traffic

IDLE_POLLS = 3
"""Consecutive polls that must find no request. A request in transit is not counted for a moment."""
NOT_DRAINED = "it is not drained yet"
PAGES_LOADING = "its last pages are loading their files"
TOO_FEW = "the backend would have fewer healthy servers than min_servers"


class DrainProgress:
    """One drain, over all its polls.

    Attributes:
        idle_polls: how many polls in a row have found no request, up to `IDLE_POLLS`.
        has_sticky_clients: whether a drained server has sent more responses than it had requests.
        is_alone: whether the last report is `Verdict.NEEDED` because no other server is healthy.
        is_covered: whether each backend of the servers has another usable server.
    """

    def __init__(self) -> None:
        self.idle_polls = 0
        self.has_sticky_clients = False
        self.is_alone = self.is_covered = False
        self._expected_responses: int | None = None  # the count once the requests in flight have finished
        self._is_applied = self._is_in_grace_period = False
        self._serving: list[ServerView] = []
        self._drained: list[ServerView] = []
        self._needed: list[Server] = []  # serving until another server is healthy

    def observe(
        self,
        servers: Iterable[Server],
        views: Servers,
        decisions: PolicySnapshot,
        replaceable_in: Container[str],
        *,
        forbids_traffic: bool = False,
    ) -> None:
        """Take one poll.

        Args:
            servers: the servers to drain.
            views: the poll.
            decisions: the policy's latest decision.
            replaceable_in: the backends that have another server, or will soon have one, healthy or not.
            forbids_traffic: whether the servers may not even stay in rotation as last servers.
        """
        found = {server: views[server.full_name] for server in servers if server.full_name in views}
        serving = {server: view for server, view in found.items() if view.is_usable}
        self._serving = list(serving.values())
        self._drained = [view for view in found.values() if not view.is_usable]
        self._needed = [server for server in serving if server.backend in replaceable_in]
        self._is_applied = _has_taken_effect(found, decisions, forbids_traffic=forbids_traffic)
        self._is_in_grace_period = any(server.key in decisions.in_grace_period for server in found)
        self.is_covered = _is_covered(found, views)
        self.is_alone = is_idle = False
        if not self._is_applied:
            self.has_sticky_clients, self._expected_responses = False, None
        elif self._needed:
            self._expected_responses = None
            self.is_alone = decisions.min_servers <= 1 or not _has_usable_peer(self._needed, views)
        elif not self._is_in_grace_period:
            self._note_responses(self._drained)
            is_busy = in_flight(self._drained) or any(view.is_disabling for view in self._drained)
            is_idle = not is_busy and not self._is_reached_by_sessions()
        self.idle_polls = min(IDLE_POLLS, self.idle_polls + 1) if is_idle else 0

    def report(self) -> Report:
        """Return the report for the latest poll."""
        requests, noun = in_flight(self._drained), _noun(self._drained)
        if not self._is_applied:
            return Report(Verdict.PENDING, NOT_DRAINED, requests=requests + in_flight(self._serving))
        if self._needed:
            reason = f"no other server of {self._needed[0].backend} is healthy" if self.is_alone else TOO_FEW
            return Report(Verdict.NEEDED, reason)
        if self._is_in_grace_period:
            return Report(Verdict.BUSY, PAGES_LOADING, requests=requests, noun=noun)
        if self._is_reached_by_sessions():
            return Report(Verdict.PENDING, "clients with a sticky session still reach it", requests=requests)
        if self.idle_polls < IDLE_POLLS:
            return Report(Verdict.BUSY, requests=requests, noun=noun)
        return Report(Verdict.ONLY if self._serving else Verdict.YES)

    def _is_reached_by_sessions(self) -> bool:
        return self.has_sticky_clients and any(map(_is_open_to_sessions, self._drained))

    def _note_responses(self, drained: Collection[ServerView]) -> None:
        responses = sum(view.responses or 0 for view in drained)
        if self._expected_responses is None:
            self._expected_responses = responses + sum(view.requests for view in drained)
        self.has_sticky_clients |= responses > self._expected_responses


def _has_taken_effect(
    found: Mapping[Server, ServerView], decisions: PolicySnapshot, *, forbids_traffic: bool
) -> bool:
    """Return whether the load balancer uses no server in `found` that the policy should take out."""
    if forbids_traffic:
        return all(not view.is_usable and server.key in decisions.draining for server, view in found.items())
    return all(server.key in decisions.last_servers for server, view in found.items() if view.is_usable)


def _is_open_to_sessions(view: ServerView) -> bool:
    """Return whether a server is only drained, and will not be put into maintenance while it is busy."""
    return view.traffic is Traffic.DRAINED and (view.is_disabling or view.is_manual)


def in_flight(views: Iterable[ServerView]) -> int:
    """Return the requests in flight at `views`, including those in workers that a reload has replaced."""
    return sum(view.requests + view.old_requests for view in views)


def _noun(views: Iterable[ServerView]) -> str:
    """Return `Report.noun`: what the busy ones among `views` are busy with."""
    busy = [view for view in views if view.requests]
    if any(view.responses is None for view in busy):
        return "connection"
    return "request or WebSocket" if any(view.has_upgrades for view in busy) else "request"


def _is_covered(servers: Collection[Server], views: Servers) -> bool:
    """Return whether each backend of `servers` has a usable server that is not one of them."""
    backends = {server.backend for server in servers}
    groups = ([server for server in servers if server.backend == backend] for backend in backends)
    return all(_has_usable_peer(group, views) for group in groups)


def _has_usable_peer(needed: Sequence[Server], views: Servers) -> bool:
    """Return whether the backend of the first `needed` server has a usable server that is not `needed`."""
    backend, names = needed[0].backend, {server.full_name for server in needed}
    return any(
        view.is_usable for name, view in views.items() if name.backend == backend and name not in names
    )
