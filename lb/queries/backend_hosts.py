"""The hosts of a backend as deploys see them: their holds, their releases, and whether they serve. No I/O.

A release has *taken out* a host if its deploy has failed there. It has also taken out a host that runs it and
has *got worse* since its deploy: it is DOWN, has no server left, or fails requests that it did not fail
before. Two kinds of new fault are not blamed on the release:

- The hosts of the other releases have the fault too.
- The release has served well for a while (`lb.queries.release_history`), and no healthy host runs an older
  release.

A release that has taken out ``max_unavailable`` hosts is *stopped*. This follows from the tags and from the
load balancer's current state, so the stop survives a restart, and ends when the hosts are repaired or rolled
back.
"""

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import chain
from typing import NamedTuple

from gossip.drain.comparison import NO_ATTEMPTS, Attempts, is_clearly_worse
from gossip.drain.holds import Hold, Kind, Phase
from gossip.drain.thresholds import MIN_ERRORS, OLD_ERRORS_CONFIDENCE, STOP_CONFIDENCE
from gossip.drain.turns import Condition
from lb.policy.assessment import AssessedPoll, Assessments, BackendAssessment
from lb.policy.error_rate import ErrorRates
from lb.policy.members import MemberState
from lb.policy.plan import PlanConfig, Server
from lb.policy.snapshot import PolicySnapshot
from lb.policy.view import Servers, ServerView, Traffic, WorkerView
from lb.queries.release_history import OldFault, ReleaseHistory, ReleaseRecord

ABSENT_TIME = 30.0
"""Seconds for which a deploy keeps its turn after its agent has left or failed. Then it counts as failed."""
REBOOT_TIME = 300.0
"""Seconds for which the failed deploy of a host that is gone still counts. It may be rebooting."""
_UNREAD = ServerView(Traffic.MAINTENANCE)
"""Stands for a server that the reading lacks. It is neither DOWN nor usable."""


class Host(NamedTuple):
    """One member's part in one backend."""

    name: str
    is_present: bool
    holds: tuple[Hold, ...]
    condition: Condition
    release: str
    has_servers: bool
    views: tuple[ServerView, ...]  # of those servers that the reading has
    is_down: bool  # a server is DOWN or its deploy has failed, or no server is left
    is_ejected: bool  # a server is ejected or hung
    attempts: Attempts  # the recent ones, or the last ones of an ejected server
    waiting: int  # see `ErrorRates.waiting`
    before: Attempts  # before its last deploy
    old_fault: OldFault
    record: ReleaseRecord

    @property
    def is_undisturbed(self) -> bool:
        """Whether the host has servers, and no deploy or drain is working on them."""
        return self.has_servers and all(hold.is_waiting for hold in self.holds)

    @property
    def failed_holds(self) -> list[Hold]:
        """The deploys that have failed on this host."""
        return [hold for hold in self.holds if hold.phase is Phase.FAILED]

    @property
    def is_lost(self) -> bool:
        """Whether the agent is gone, no server can serve, and no deploy explains that."""
        if self.is_present or any(view.is_usable for view in self.views):
            return False
        return all(hold.kind is Kind.DRAIN for hold in self.holds)

    @property
    def is_deploying(self) -> bool:
        """Whether the host has a deploy that is waiting or has started."""
        return any(hold.is_in_progress for hold in self.holds)


class StoppedRelease(NamedTuple):
    """A release that is no longer deployed in `backend`, and the hosts that it has taken out."""

    backend: str
    release: str
    hosts: tuple[str, ...]


class _OtherReleases(NamedTuple):
    """How the hosts that run other releases are doing."""

    attempts: Attempts
    are_all_out: bool
    oldest_healthy: float  # when the oldest release that is still healthy was first seen


class BackendHosts:
    """The hosts of a backend by name, and how many of them may be out of rotation."""

    def __init__(self, name: str, hosts: Mapping[str, Host], limit: int) -> None:
        self.name = name
        self.hosts = hosts
        self.limit = limit
        # Each host may run another release, so the undisturbed hosts are added up only once.
        self._undisturbed = [host for host in hosts.values() if host.is_undisturbed]
        self._out = _count_out(self._undisturbed)
        self._attempts = _attempts_in_rotation(self._undisturbed)
        healthy = (host for host in self._undisturbed if host.condition is Condition.HEALTHY)
        self._healthy = sorted(healthy, key=_first_seen)
        self._by_release: dict[str, list[Host]] = {}  # the hosts that run it, or on which it has failed
        for host in hosts.values():
            for release in {host.release, *(hold.release for hold in host.failed_holds)} - {""}:
                self._by_release.setdefault(release, []).append(host)

    def has_release(self, release: str) -> bool:
        """Return whether any host runs `release`."""
        return any(host.release == release for host in self.hosts.values())

    def taken_out_by(self, release: str) -> list[Host]:
        """Return the hosts that `release` has taken out. A release without a name takes out none."""
        hosts = self._by_release.get(release, ())
        own = [host for host in hosts if host.release == release and host.is_undisturbed]
        count = len(self._undisturbed) - len(own)
        healthy = (host for host in self._healthy if host.release != release)
        others = _OtherReleases(
            attempts=self._attempts - _attempts_in_rotation(own),
            are_all_out=count > 0 and self._out - _count_out(own) == count,
            oldest_healthy=next(map(_first_seen, healthy), math.inf),
        )
        return [host for host in hosts if _is_taken_out(host, release, others)]

    def fault_of(self, host: Host) -> OldFault:
        """Return the fault for which the next release on `host` will not be blamed."""
        peers = _attempts_in_rotation(each for each in self.hosts.values() if each is not host)
        do_peers_serve = peers.total > 0 and not peers.mostly_fail
        mostly_fails = host.attempts.mostly_fail and host.attempts.failed >= MIN_ERRORS
        has_outage = host.is_ejected or mostly_fails
        if not do_peers_serve:
            return OldFault.SHARED_OUTAGE if has_outage else OldFault.NONE
        if host in self.taken_out_by(host.release):
            return OldFault.NONE  # otherwise each fix that does not work would take out one more host
        if has_outage:
            return OldFault.OWN_OUTAGE
        is_worse = is_clearly_worse(host.attempts, peers, confidence=OLD_ERRORS_CONFIDENCE)
        return OldFault.ERRORS if is_worse else OldFault.NONE

    def with_other_release(self, release: str) -> list[Host]:
        """Return the hosts with which `release` can be compared."""
        return [host for host in self._undisturbed if host.release != release]


@dataclass(eq=False)
class Snapshot:
    """The members and one reading of the load balancer. `servers` is None if the reading has failed."""

    decisions: PolicySnapshot
    servers: Servers | None
    error_rates: ErrorRates
    history: ReleaseHistory
    now: float
    _backends: dict[str, BackendHosts] = field(default_factory=dict, init=False)

    def backend(self, name: str) -> BackendHosts:
        """Return the hosts that have a server or a hold in the backend `name`, except for lost hosts."""
        if name not in self._backends:
            servers, holds = self._planned[name], self._holds[name]
            names = sorted(servers.keys() | holds.keys())
            members = filter(None, map(self.decisions.members.get, names))
            assessed = self._assess(name)
            found = (
                self._host(each, name, servers[each.name], holds[each.name], assessed) for each in members
            )
            hosts = {host.name: host for host in found if not host.is_lost}
            self._backends[name] = BackendHosts(
                name, hosts, self.decisions.config.unavailable_limit(name, len(hosts))
            )
        return self._backends[name]

    def stopped_releases(self, name: str, poll: AssessedPoll) -> list[StoppedRelease]:
        """Return the releases that have used up the limit of the backend `name`. `poll` has `servers`."""
        if self._is_untroubled(name, poll.backend(name)):  # the usual case, for speed
            return []
        backend = self.backend(name)
        return [
            StoppedRelease(name, release, tuple(host.name for host in hosts))
            for release in sorted({host.release for host in backend.hosts.values()})
            if len(hosts := backend.taken_out_by(release)) >= backend.limit
        ]

    def _is_untroubled(self, backend: str, assessed: BackendAssessment) -> bool:
        """Return whether `backend` lacks every fault for which a release can take out a host."""
        planned = self._planned[backend]
        if any(holds or not planned.get(member) for member, holds in self._holds[backend].items()):
            return False
        if any(self.decisions.has_fault(server.key) for server in chain.from_iterable(planned.values())):
            return False
        has_down_server = any(each.view.is_down for each in assessed.servers.values())
        return not has_down_server and assessed.recent.attempts.failed < STOP_CONFIDENCE.min_failed

    def unproven_backends(self) -> set[str]:
        """Return the backends for which `record_releases` has work. At rest, there are none."""
        found: set[str] = set()
        for member in self.decisions.members.values():
            if member.releases and member.is_present:
                for backend in {each.backend for each in member.registrations} - found:
                    release = member.release_in(backend)
                    if release and not self.history.record((backend, member.name), release).is_proven:
                        found.add(backend)
        return found

    def record_releases(self, name: str) -> None:
        """Add to the history whether each release serves well on its hosts in the backend `name`."""
        backend = self.backend(name)
        releases = {host.release for host in backend.hosts.values() if host.attempts.failed}
        blamed = {host.name for release in releases for host in backend.taken_out_by(release)}
        for host in backend.hosts.values():
            is_healthy = host.is_undisturbed and host.condition is Condition.HEALTHY
            serves_well = is_healthy and host.name not in blamed
            self.history.observe((name, host.name), host.release, self.now, serves_well=serves_well)

    def record_baseline(self, name: str, member: str, release: str) -> None:
        """Add to the history how `member` serves in the backend `name`, before it deploys `release`."""
        backend = self.backend(name)
        host = backend.hosts.get(member)
        # A repeated query may arrive after the drain has begun, when the host is no longer judged.
        if host is None or not _is_judged(host.holds):
            return
        if release and release == host.release:  # a release is never its own baseline
            self.history.note_fault((name, member), host.old_fault)
        else:
            self.history.note_fault((name, member), backend.fault_of(host))
            self.history.note_before((name, member), host.attempts)

    def _assess(self, backend: str) -> Assessments:
        """Assess the planned servers of `backend`. The operator's own servers are not their peers."""
        names = (server.full_name for of_member in self._planned[backend].values() for server in of_member)
        views = self.servers or {}
        view = WorkerView(servers={name: views.get(name, _UNREAD) for name in names})
        return AssessedPoll(self.error_rates, view, self.now).backend(backend).servers

    @cached_property
    def _planned(self) -> Mapping[str, Mapping[str, list[Server]]]:
        """The servers by backend and member."""
        found: dict[str, dict[str, list[Server]]] = defaultdict(lambda: defaultdict(list))
        for server in self.decisions.plan.servers:
            found[server.backend][server.member].append(server)
        return found

    @cached_property
    def _holds(self) -> Mapping[str, Mapping[str, list[Hold]]]:
        """The holds by backend and member. A member that names a release has an entry even without holds."""
        found: dict[str, dict[str, list[Hold]]] = defaultdict(lambda: defaultdict(list))
        for member in self.decisions.members.values():
            if member.is_present:  # its agent withdraws a container that has died
                for service in member.releases:
                    found[service][member.name] = []
            for hold in current_holds(member, self.now):
                for backend in backends_of(hold, member, self.decisions.config):
                    found[backend][member.name].append(hold)
        return found

    def _host(
        self,
        member: MemberState,
        backend: str,
        servers: Sequence[Server],
        holds: Sequence[Hold],
        assessed: Assessments,
    ) -> Host:
        failed = [target for hold in holds if hold.phase is Phase.FAILED for target in hold.targets]
        is_judged = _is_judged(holds)
        conditions = []
        for server in servers:
            if member.covers(failed, server):
                conditions.append(Condition.OUT)
            elif is_judged:
                conditions.append(self._condition_of(server, assessed[server.full_name].view))
            else:
                conditions.append(Condition.HEALTHY)
        release = member.release_in(backend)
        if not servers:
            # During a drain, the operator may stop the service or restart the agent.
            is_drained = any(hold.kind is Kind.DRAIN for hold in holds)
            should_serve = bool(release) and is_judged and not is_drained
            conditions.append(Condition.OUT if failed or should_serve else Condition.HEALTHY)
        condition = _combined(conditions)
        judged = servers if is_judged else []
        views = (assessed[server.full_name].view for server in servers)
        if any(assessed[server.full_name].is_failing for server in judged):
            condition = min(condition, Condition.FAILING)
        return Host(
            name=member.name,
            is_present=member.is_present,
            holds=tuple(holds),
            condition=condition,
            release=release,
            has_servers=bool(servers),
            views=tuple(view for view in views if view is not _UNREAD),
            is_down=Condition.OUT in conditions,
            is_ejected=Condition.FAILING in conditions,
            attempts=sum((self._attempts_of(server, assessed) for server in judged), NO_ATTEMPTS),
            waiting=sum(assessed[server.full_name].waiting for server in judged),
            before=self.history.before((backend, member.name)),
            old_fault=self.history.old_fault((backend, member.name)),
            record=self.history.record((backend, member.name), release),
        )

    def last_attempts(self, server: Server) -> Attempts:
        """Return the attempts of `server` before it was ejected, however long ago that was."""
        return self.error_rates.recent(server.full_name, self.now, math.inf).attempts

    def _attempts_of(self, server: Server, assessed: Assessments) -> Attempts:
        if self.decisions.has_fault(server.key):
            return self.last_attempts(server)
        return assessed[server.full_name].recent.attempts

    def _condition_of(self, server: Server, view: ServerView) -> Condition:
        if view.is_down:
            return Condition.OUT
        return Condition.FAILING if self.decisions.has_fault(server.key) else Condition.HEALTHY


def current_holds(member: MemberState, now: float) -> list[Hold]:
    """Return the holds of `member`. If its agent is gone, return what has become of them."""
    holds = list(member.holds)
    if member.is_present:
        return holds
    if now < member.changed_at + ABSENT_TIME:
        return [hold for hold in holds if hold.phase is not Phase.WAITING]
    if now < member.changed_at + REBOOT_TIME:
        return [remains for hold in holds if (remains := hold.abandoned()) is not None]
    return []


def backends_of(hold: Hold, member: MemberState, config: PlanConfig) -> set[str]:
    """Return the backends in which `hold` covers a server."""
    covered = {each.backend for each in member.registrations if member.covers(hold.targets, each)}
    # A service has no server while its containers are being replaced.
    return covered | {target.service for target in hold.targets if target.service in config.backends}


def _is_judged(holds: Iterable[Hold]) -> bool:
    """Return False once a deploy has started. Its servers may be down for a while, and it judges them."""
    return not any(hold.is_in_progress and not hold.is_waiting for hold in holds)


def _combined(conditions: Iterable[Condition]) -> Condition:
    """Return the condition of a host from those of its servers."""
    first, *others = set(conditions)
    return Condition.FAILING if others else first


def _count_out(hosts: Iterable[Host]) -> int:
    return sum(host.condition is Condition.OUT for host in hosts)


def _attempts_in_rotation(hosts: Iterable[Host]) -> Attempts:
    """Add up the attempts that show how the backend serves now."""
    return sum((host.attempts for host in hosts if not host.is_ejected), NO_ATTEMPTS)


def _first_seen(host: Host) -> float:
    """Return when the release of `host` was first seen. A release without a name is older than any other."""
    return host.record.first_seen if host.release else -math.inf


def _is_taken_out(host: Host, release: str, others: _OtherReleases) -> bool:
    if any(hold.release == release for hold in host.failed_holds):
        return True
    if host.release != release or not host.is_present:
        return False
    is_in_mid_rollout = others.oldest_healthy <= host.record.first_seen
    if host.record.is_proven and not is_in_mid_rollout:
        return False
    if others.are_all_out:
        return False
    return _has_got_worse(host, others.attempts)


def _has_got_worse(host: Host, peers: Attempts) -> bool:
    """Return whether `host` has a fault that began with its last deploy, or later."""
    if host.is_down:
        return True  # its deploy has passed a health check
    if host.old_fault is OldFault.OWN_OUTAGE:
        return False  # only the next host can show whether the release works
    has_peer_served = peers.failed < peers.total
    if host.old_fault is OldFault.SHARED_OUTAGE and not has_peer_served:
        return False
    if host.is_ejected and host.old_fault is not OldFault.ERRORS:
        return True
    own = host.attempts + Attempts(host.waiting)
    return is_clearly_worse(own, peers, host.before, STOP_CONFIDENCE)
