"""The hosts of a backend as deploys see them: their holds, their releases, and whether they serve. No I/O.

A release has *taken out* a host if its deploy has failed there. It has also taken out a host that runs it and
is DOWN, is ejected, has no server left or is clearly worse than the other releases and than before its
deploy. Two kinds of fault are not blamed on the release:

- The hosts of the other releases have the fault too.
- The release has served well for a while (`lb.deploy.release_history`), and no healthy host runs an older
  release.

A release that has taken out ``max_unavailable`` hosts is *stopped*. This follows from the tags and from the
load balancer's current state, so the stop survives a restart, and ends when the hosts are repaired or rolled
back.
"""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from functools import cached_property
from typing import NamedTuple

from gossip.drain.comparison import NO_ATTEMPTS, Attempts, Confidence, is_clearly_worse
from gossip.drain.holds import Hold, Kind, Phase
from gossip.drain.turns import Condition
from lb.deploy.release_history import ReleaseHistory, ReleaseRecord
from lb.policy.error_rate import MIN_ERRORS, ErrorRates
from lb.policy.members import MemberState
from lb.policy.plan import PlanConfig, Server
from lb.policy.snapshot import PolicySnapshot
from lb.policy.view import ServerName, Servers, ServerView

ABSENT_TIME = 30.0
"""Seconds for which a deploy keeps its turn after its agent has left or failed. Then it counts as failed."""
REBOOT_TIME = 300.0
"""Seconds for which the failed deploy of a host that is gone still counts. It may be rebooting."""
STOP_CONFIDENCE = Confidence(1e-4, MIN_ERRORS)
"""The evidence that a release fails requests. A rollout does not wait for more errors."""


class Host(NamedTuple):
    """One member's part in one backend."""

    name: str
    is_present: bool
    holds: tuple[Hold, ...]
    condition: Condition
    release: str
    has_servers: bool
    views: tuple[ServerView, ...]  # of those servers that the reading has
    has_outage: bool  # a server is DOWN, ejected or hung, or no server is left
    attempts: Attempts  # the recent ones
    waiting: int  # see `ErrorRates.waiting`
    before: Attempts  # before its last deploy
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

    @classmethod
    def of(cls, hosts: Sequence[Host]) -> "_OtherReleases":
        healthy = (host for host in hosts if host.condition is Condition.HEALTHY)
        return cls(
            sum((host.attempts for host in hosts), NO_ATTEMPTS),
            bool(hosts) and all(host.condition is Condition.OUT for host in hosts),
            min(
                (host.record.first_seen if host.release else -math.inf for host in healthy), default=math.inf
            ),
        )


class Backend:
    """The hosts of a backend by name, and how many of them may be out of rotation."""

    def __init__(self, name: str, hosts: Mapping[str, Host], limit: int) -> None:
        self.name = name
        self.hosts = hosts
        self.limit = limit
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
        others = _OtherReleases.of(self.with_other_release(release))
        return [host for host in hosts if _is_taken_out(host, release, others)]

    def with_other_release(self, release: str) -> list[Host]:
        """Return the hosts with which `release` can be compared."""
        return [host for host in self.hosts.values() if host.release != release and host.is_undisturbed]

    def stopped_releases(self) -> Iterator[StoppedRelease]:
        """Yield the releases that have used up the limit."""
        suspects = (host for host in self.hosts.values() if host.has_outage or host.attempts.failed)
        for release in sorted({host.release for host in suspects}):
            if len(hosts := self.taken_out_by(release)) >= self.limit:
                yield StoppedRelease(self.name, release, tuple(host.name for host in hosts))


class Snapshot:
    """The members and one reading of the load balancer. `servers` is None if the reading has failed."""

    def __init__(
        self,
        decisions: PolicySnapshot,
        servers: Servers | None,
        error_rates: ErrorRates,
        history: ReleaseHistory,
        now: float,
    ) -> None:
        self.decisions = decisions
        self.servers = servers
        self.error_rates = error_rates
        self.history = history
        self.now = now
        self._backends: dict[str, Backend] = {}

    def backend(self, name: str) -> Backend:
        """Return the hosts that have a server or a hold in the backend `name`."""
        if name not in self._backends:
            servers, holds = self._planned[name], self._holds[name]
            names = sorted(servers.keys() | holds.keys())
            members = filter(None, map(self.decisions.members.get, names))
            planned = (server.full_name for of_member in servers.values() for server in of_member)
            failing = self.error_rates.failing(planned, self.now)
            hosts = {m.name: self._host(m, name, servers[m.name], holds[m.name], failing) for m in members}
            self._backends[name] = Backend(
                name, hosts, self.decisions.config.unavailable_limit(name, len(names))
            )
        return self._backends[name]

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
        failing: Set[ServerName],
    ) -> Host:
        failed = [target for hold in holds if hold.phase is Phase.FAILED for target in hold.targets]
        # The server of a deploy that has started is expected to be down for a while. That deploy judges it.
        is_judged = not any(hold.is_in_progress and not hold.is_waiting for hold in holds)
        conditions = []
        for server in servers:
            if member.covers(failed, server):
                conditions.append(Condition.OUT)
            elif is_judged:
                conditions.append(self._condition_of(server))
            else:
                conditions.append(Condition.HEALTHY)
        release = member.release_in(backend)
        if not servers:
            # During a drain, the operator may stop the service or restart the agent.
            is_drained = any(hold.kind is Kind.DRAIN for hold in holds)
            should_serve = bool(release) and is_judged and not is_drained
            conditions.append(Condition.OUT if failed or should_serve else Condition.HEALTHY)
        condition = _combined(conditions)
        has_outage = condition.is_unhealthy
        judged = [server.full_name for server in servers] if is_judged else []
        if not failing.isdisjoint(judged):
            condition = min(condition, Condition.FAILING)
        return Host(
            name=member.name,
            is_present=member.is_present,
            holds=tuple(holds),
            condition=condition,
            release=release,
            has_servers=bool(servers),
            views=tuple(filter(None, map(self._view_of, servers))),
            has_outage=has_outage,
            attempts=sum((self.error_rates.recent(name, self.now).attempts for name in judged), NO_ATTEMPTS),
            waiting=sum(map(self.error_rates.waiting, judged)),
            before=self.history.before((backend, member.name)),
            record=self.history.record((backend, member.name), release),
        )

    def _view_of(self, server: Server) -> ServerView | None:
        return None if self.servers is None else self.servers.get(server.full_name)

    def _condition_of(self, server: Server) -> Condition:
        view = self._view_of(server)
        if view is not None and view.is_down:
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


def _combined(conditions: Iterable[Condition]) -> Condition:
    """Return the condition of a host from those of its servers."""
    first, *others = set(conditions)
    return Condition.FAILING if others else first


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
    own = host.attempts + Attempts(host.waiting)
    return host.has_outage or is_clearly_worse(own, others.attempts, host.before, STOP_CONFIDENCE)
