"""Keeps requests away from another application that takes over a crashed server's address. No I/O.

A health check cannot tell two applications apart, and containers reuse each other's addresses. So a server
that is DOWN while its agent is silent becomes *unverified*, and is drained. The drain ends when the agent
responds under its name, and advertises the address that the load balancer uses.

The application may also have returned without its agent, or gossip may be blocked. So only two cases get the
drain, and each has a limit:

- With ``wait_for_server``, another application would get all waiting requests at once. The drain lasts until
  the server has passed its health check for as long as a request can wait.
- Under ``gossip run``, the agent returns with the application, so the drain has no time limit. But it applies
  only while at least half of the backend's working servers stay in rotation, and their agents respond.

A server that has been seen running without its agent is left to its health check until the agent returns.

With sticky sessions, an unreachable server stays UP for 10 s. It counts as DOWN from its first failed check.
So does a server under ``gossip run``, because another container can take over its address in less time.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from enum import Enum, auto
from math import inf
from typing import NamedTuple

from lb.policy.plan import Server, ServerKey
from lb.policy.rules import STALE_CHECK_TIME
from lb.policy.snapshot import PolicySnapshot
from lb.policy.traffic.inputs import Affinity, Membership
from lb.policy.traffic.roster import BackendRecord
from lb.policy.traffic.states import ServerRecord
from lb.policy.view import CheckState, ServerView

PROBE_TIME = 3
"""Seconds after a server has gone DOWN in which its agent is probed. Later, gossip's own probes suffice."""


class _State(Enum):
    """What is known about the application at a server's address."""

    TRUSTED = auto()
    DOWN = auto()  # its agent seems to respond, but silence shows only one poll after the probe
    UNVERIFIED = auto()  # requests wait rather than go to it
    AWAITS_AGENT = auto()  # it is unverified for as long as its backend can spare it
    WITHOUT_AGENT = auto()  # it is left to its health check


class _Identity(NamedTuple):
    state: _State = _State.TRUSTED
    until: float = inf  # when the drain ends; infinity unless the server is unverified and UP


_TRUSTED = _Identity()


class UnverifiedServers:
    """Finds the unverified servers. Call `update` after each poll.

    Attributes:
        servers: the unverified servers.
        to_probe: the members that gossip should probe now.
    """

    def __init__(self) -> None:
        self.servers: list[Server] = []
        self.to_probe: set[str] = set()
        self._identities: Mapping[ServerKey, _Identity] = {}
        self._known_members: set[str] = set()  # of the unverified servers

    def update(
        self, backends: Iterable[BackendRecord], decisions: PolicySnapshot, membership: Membership, now: float
    ) -> None:
        """Take a poll of the `backends`."""
        self.servers, self.to_probe = [], set()
        identities: dict[ServerKey, _Identity] = {}
        for backend in backends:
            awaiting = {}
            for record, server, identity in self._identify(backend, decisions, membership, now):
                identities[server.key] = identity
                if identity.state is _State.UNVERIFIED:
                    self.servers.append(server)
                elif identity.state is _State.AWAITS_AGENT:
                    awaiting[record] = server
            if awaiting and _can_spare(awaiting, backend, decisions, membership, now):
                self.servers += awaiting.values()
        self._identities = identities
        self._known_members = {each.member for each in self.servers if each.member in decisions.members}

    def _identify(
        self, backend: BackendRecord, decisions: PolicySnapshot, membership: Membership, now: float
    ) -> Iterator[tuple[ServerRecord, Server, _Identity]]:
        """Yield the servers of `backend` that the rules apply to, and request the probes of their agents."""
        requests_wait = backend.name in decisions.config.waits
        for record in backend.records:
            server, view = record.planned, record.view
            if server is None:
                continue
            is_supervised = self._is_supervised(server, decisions)
            if not (requests_wait or is_supervised):
                continue
            is_down = _is_down(view, backend.rules.affinity) or (is_supervised and view.check.cannot_connect)
            # The number of probes is limited, so a member that is already suspect gets none.
            if is_down and view.unchanged_for < PROBE_TIME and not membership.is_lost(server.member):
                self.to_probe.add(server.member)
            identity = self._next_identity(server, view, decisions, membership, now, is_down=is_down)
            yield record, server, identity

    def _is_supervised(self, server: Server, decisions: PolicySnapshot) -> bool:
        """Return whether `server` runs under ``gossip run``. Gossip forgets a failed member after a while."""
        if member := decisions.members.get(server.member):
            return member.is_supervised
        return self._identities.get(server.key, _TRUSTED).state is _State.AWAITS_AGENT

    def _next_identity(
        self,
        server: Server,
        view: ServerView,
        decisions: PolicySnapshot,
        membership: Membership,
        now: float,
        *,
        is_down: bool,
    ) -> _Identity:
        before = self._identities.get(server.key, _TRUSTED)
        if before.state is _State.TRUSTED and not is_down:
            has_outlived_agent = _has_outlived_agent(server, view, decisions, now)
            return _Identity(_State.WITHOUT_AGENT) if has_outlived_agent else _TRUSTED
        if _is_vouched_for(server, view, decisions, membership, now):
            return _Identity(_State.DOWN) if is_down else _TRUSTED
        if before.state in (_State.WITHOUT_AGENT, _State.AWAITS_AGENT):
            return before
        wait = decisions.config.waits.get(server.backend)
        if wait is None or now >= before.until:
            is_supervised = self._is_supervised(server, decisions)
            return _Identity(_State.AWAITS_AGENT if is_supervised else _State.WITHOUT_AGENT)
        if is_down:
            return _Identity(_State.UNVERIFIED)
        return _Identity(_State.UNVERIFIED, min(before.until, now + wait))

    def needs_fast_polls(self, membership: Membership) -> bool:
        """Return whether a drain may have to begin or to end at any moment."""
        if self.to_probe or any(each.until < inf for each in self._identities.values()):
            return True
        return not all(map(membership.has_failed, self._known_members))


def _can_spare(
    awaiting: Collection[ServerRecord],
    backend: BackendRecord,
    decisions: PolicySnapshot,
    membership: Membership,
    now: float,
) -> bool:
    """Return whether enough verified servers remain without the `awaiting` servers, which may be healthy."""
    passing = sum(not each.view.is_down for each in awaiting)
    serving = (each for each in backend.records if each.view.traffic.gets_requests)
    verified = sum(
        _is_vouched_for(each.planned, each.view, decisions, membership, now)
        for each in serving
        if each.planned
    )
    return verified >= max(passing, decisions.min_servers, 1)


def _is_down(view: ServerView, affinity: Affinity) -> bool:
    if affinity is Affinity.SESSION and view.check.state is CheckState.UNREACHABLE:
        return True
    return view.is_down and view.check.state is not CheckState.PENDING


def _has_outlived_agent(server: Server, view: ServerView, decisions: PolicySnapshot, now: float) -> bool:
    """Return whether `server` has passed a health check that began after its agent had stopped."""
    member = decisions.members.get(server.member)
    if member is None or member.is_present or now < member.changed_at + STALE_CHECK_TIME:
        return False
    # While a check is running, the view still has the previous result.
    return view.is_usable and view.check.state is CheckState.PASSED and not view.check.is_running


def _is_vouched_for(
    server: Server, view: ServerView, decisions: PolicySnapshot, membership: Membership, now: float
) -> bool:
    """Return whether the agent of `server` responds, and advertises the address that requests would go to."""
    member = decisions.members.get(server.member)
    if member is None or not member.is_present:
        return False
    if membership.is_lost(server.member) or membership.is_overdue(server.member, now):
        return False
    if view.address not in ("", server.address):  # the load balancer has not moved the server yet
        return False
    address = server.host, server.port
    return any(each.backend == server.backend and each.address == address for each in member.registrations)
