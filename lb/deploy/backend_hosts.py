"""The hosts of a backend as deploys see them: their holds, their releases, and whether they serve. No I/O.

A release has *taken out* a host if its deploy has failed there, or if the host runs that release and is DOWN,
has no server left or clearly fails requests. A release that has taken out ``max_unavailable`` hosts is
*stopped*. This follows from the tags and from the load balancer's current state, so a restart forgets
nothing, and the stop ends when the hosts are repaired or rolled back.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import NamedTuple

from gossip.deploy.soak import is_clearly_worse
from gossip.drain.hold_query import Counters
from gossip.drain.holds import Hold, Kind, Phase
from gossip.drain.turns import Condition, deploy_limit
from lb.policy.error_rate import MIN_ERRORS, ErrorRates, is_failing
from lb.policy.members import MemberState
from lb.policy.plan import PlanConfig, Server
from lb.policy.snapshot import PolicySnapshot
from lb.policy.view import Responses, Servers

ABSENT_TIME = 30.0
"""Seconds for which a deploy keeps its turn after its agent has left or failed. Then it counts as failed."""
REBOOT_TIME = 300.0
"""Seconds for which the failed deploy of a host that is gone still counts. It may be rebooting."""


class Host(NamedTuple):
    """One member's part in one backend."""

    name: str
    is_present: bool
    holds: tuple[Hold, ...]
    condition: Condition
    release: str
    responses: Responses  # the recent ones
    has_servers: bool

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


class Backend:
    """The hosts of a backend by name, and how many of them may be out of rotation."""

    def __init__(self, name: str, hosts: Mapping[str, Host], limit: int) -> None:
        self.name = name
        self.hosts = hosts
        self.limit = limit
        self._responses = sum((host.responses for host in hosts.values()), Responses())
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
        others = self._responses - sum((h.responses for h in hosts if h.release == release), Responses())
        return [host for host in hosts if _is_taken_out(host, release, others)]

    def stopped_releases(self) -> Iterator[StoppedRelease]:
        """Yield the releases that have used up the limit."""
        for release in sorted({host.release for host in self.hosts.values() if host.condition.is_unhealthy}):
            if len(hosts := self.taken_out_by(release)) >= self.limit:
                yield StoppedRelease(self.name, release, tuple(host.name for host in hosts))


class Snapshot:
    """The members and one reading of the load balancer. `servers` is None if the reading has failed."""

    def __init__(
        self, decisions: PolicySnapshot, servers: Servers | None, error_rates: ErrorRates, now: float
    ) -> None:
        self.decisions = decisions
        self.servers = servers
        self.error_rates = error_rates
        self.now = now
        self._backends: dict[str, Backend] = {}

    def backend(self, name: str) -> Backend:
        """Return the hosts that have a server or a hold in the backend `name`."""
        if name not in self._backends:
            servers, holds = self._planned[name], self._holds[name]
            names = sorted(servers.keys() | holds.keys())
            members = filter(None, map(self.decisions.members.get, names))
            hosts = {m.name: self._host(m, name, servers[m.name], holds[m.name]) for m in members}
            config = self.decisions.config
            setting = config.max_unavailable_by_backend.get(name, config.max_unavailable)
            self._backends[name] = Backend(name, hosts, deploy_limit(setting, len(names)))
        return self._backends[name]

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
        self, member: MemberState, backend: str, servers: Sequence[Server], holds: Sequence[Hold]
    ) -> Host:
        recent = {server: self.error_rates.recent(server.full_name, self.now) for server in servers}
        failed = [target for hold in holds if hold.phase is Phase.FAILED for target in hold.targets]
        # The server of a deploy that has started is expected to be down for a while. That deploy judges it.
        is_judged = not any(hold.is_in_progress and not hold.is_waiting for hold in holds)
        conditions = []
        for server in servers:
            if member.covers(failed, server):
                conditions.append(Condition.OUT)
            elif is_judged:
                conditions.append(self._condition_of(server, recent[server]))
            else:
                conditions.append(Condition.HEALTHY)
        release = member.release_in(backend)
        if not servers:
            # During a drain, the operator may stop the service or restart the agent.
            is_drained = any(hold.kind is Kind.DRAIN for hold in holds)
            should_serve = bool(release) and is_judged and not is_drained
            conditions.append(Condition.OUT if failed or should_serve else Condition.HEALTHY)
        condition = _combined(conditions)
        responses = sum(recent.values(), Responses())
        return Host(
            member.name, member.is_present, tuple(holds), condition, release, responses, bool(servers)
        )

    def _condition_of(self, server: Server, recent: Responses) -> Condition:
        view = (self.servers or {}).get(server.full_name)
        if view is not None and view.is_down:
            return Condition.OUT
        has_fault = self.decisions.has_fault(server.key)
        return Condition.FAILING if has_fault or is_failing(recent) else Condition.HEALTHY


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


def _is_taken_out(host: Host, release: str, others: Responses) -> bool:
    """Return whether `release` has taken out `host`. `others` are the responses of the other releases."""
    if any(hold.release == release for hold in host.failed_holds):
        return True
    if host.release != release or not host.is_present or not host.condition.is_unhealthy:
        return False
    if host.condition is Condition.FAILING and is_failing(host.responses) and others.errors >= MIN_ERRORS:
        # A fault that all releases have, such as a failed database, is no evidence against this release.
        own = host.responses
        return is_clearly_worse(Counters(own.total, own.errors, others.total, others.errors))
    return True
