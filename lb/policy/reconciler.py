"""The entry point of the policy: takes gossip's effects and returns plans. It does no I/O.

`Reconciler` connects three modules:

1. `observations` converts the effects to observations of members.
2. `server_set` decides which servers are configured and drained, and when.
3. `plan` turns those servers into named server lines.

`lb.controller` applies the plans to a real load balancer. `lb.sim.balancer` runs the same class on virtual
time.
"""

import math
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from copy import deepcopy
from functools import partial

from msgspec import Struct

from gossip.drain.holds import Kind
from gossip.serf.effects import Effect
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.node import SerfNode
from gossip.swim.effects import NameConflict
from lb.policy.decision import Decision, Note, PolicyPhase, PolicyState, Topic
from lb.policy.dry_run import Forecast, forecast
from lb.policy.health import HealthByServer
from lb.policy.holds import HeldServers
from lb.policy.inputs import PolicyInputs
from lb.policy.observations import MemberReader, fact_of
from lb.policy.plan import (
    NO_BACKEND,
    NOT_CONFIGURED,
    MappedName,
    Plan,
    PlanConfig,
    Registration,
    Rejection,
    ServerKey,
    as_if_undrained,
    make_plan,
    read_registrations,
)
from lb.policy.rules import DrainReason
from lb.policy.server_set import ServerSet
from lb.policy.usage import Usage

RESYNC_INTERVAL = 30.0
"""Seconds between full scans of the member list, which make up for any missed event."""
RECENT_FAILURE_TIME = 300.0
"""Seconds for which a failed member counts towards `PolicyInputs.is_minority`."""
UNSEEN_HOLD_TIME = 60.0
"""Seconds after the start for which a held server stays disabled unless gossip mentions its member."""


class PlanStep(Struct, frozen=True):
    """A decision, and the plans before and after it."""

    decision: Decision
    before: Plan
    after: Plan


class Reconciler:
    """Keeps the plan up to date with the cluster's members.

    Call `observe` with every batch of the node's effects, starting with the first batch. Call `begin` once
    the node is running. From then on, call `handle_timeout` whenever `observe` returns True, and at
    `next_deadline`. `now` is the time on the node's monotonic clock. The caller may set `drained` and
    `silent` at any time.
    """

    __slots__ = (
        "_began",
        "_config",
        "_node",
        "_reader",
        "_registrations",
        "_report",
        "_resync_at",
        "_servers",
        "_static_servers",
        "drained",
        "notes",
        "plan",
        "silent",
        "state",
    )

    def __init__(
        self,
        servers: ServerSet,
        config: PlanConfig,
        report: Callable[[Rejection | MappedName], None],
    ) -> None:
        """Start with an empty plan. `report` is called with each rejection and rename, every time."""
        self._servers = servers
        self._config = config
        self._report = report
        self._reader = MemberReader(config, report)
        self._node: SerfNode | None = None
        self._began = self._resync_at = math.inf
        self._static_servers: Mapping[str, int] = {}
        self._registrations: tuple[Registration, ...] = ()
        self.drained: Mapping[str, int] = {}  # member -> when an operator drained it
        self.silent: frozenset[ServerKey] = frozenset()  # servers that have requests and respond to none
        self.plan: Plan = make_plan((), config).plan
        self.state = PolicyState(PolicyPhase.EMPTY)  # as of the last `handle_timeout`
        self.notes: tuple[Note, ...] = ()  # notes about individual members, as of the same time

    def start_from(self, registrations: Iterable[Registration], now: float) -> None:
        """Start with the servers of the previous run, before gossip has reported anything."""
        registrations = tuple(sorted(registrations))
        self._servers.seed(registrations, now)
        self._plan(registrations)

    def begin(self, node: SerfNode, now: float) -> None:
        """Start following the members of `node`."""
        self._node, self._began = node, now
        self._resync(node, now)

    def replanned(self, config: PlanConfig) -> Plan:
        """Return the plan that the current servers would have with `config`, without changing anything."""
        return make_plan(self._registrations, config).plan

    def reconfigure(self, config: PlanConfig) -> None:
        """Use `config` from now on, and reread all members at the next `handle_timeout`."""
        self.plan = self.replanned(config)
        self._config = config
        self._reader = MemberReader(config, self._report)
        self._resync_at = -math.inf

    def rehearsal(self, healths: HealthByServer, now: float) -> Callable[[], Forecast | None]:
        """Return a function that predicts the next change (a dry run). It can be called from any thread."""
        return partial(forecast, deepcopy(self._servers), self._inputs(healths, now), now)

    def plan_for(self, members: Iterable[Registration]) -> Plan:
        """Return the plan for the given registrations, without changing anything."""
        return make_plan(members, self._config).plan

    @property
    def reserved_names(self) -> frozenset[str]:
        """The server names that members cannot have, because the template uses them."""
        return self._config.reserved_names

    @property
    def config(self) -> PlanConfig:
        """The current settings."""
        return self._config

    def members(self) -> Sequence[SerfMember]:
        """Return all members. There are none before `begin`."""
        return self._node.members() if self._node is not None else ()

    def member(self, name: str) -> SerfMember | None:
        """Return the member `name`, if it is known."""
        return self._node.member(name) if self._node is not None else None

    @property
    def has_holds(self) -> bool:
        """Whether a hold covers any server. The next `handle_timeout` then depends on `note_usage`."""
        return bool(self._servers.holds)

    def note_usage(self, usage: Usage) -> None:
        """Count the operator's own servers that could take the requests of a held server."""
        planned = {(server.backend, server.name) for server in self.plan.servers}
        usable = (name for name, each in usage.items() if each.traffic.is_usable and name not in planned)
        self._static_servers = Counter(backend for backend, _ in usable)

    def held(self, now: float) -> HeldServers:
        """Return the servers to disable, as of the last `handle_timeout`."""
        holds = self._servers.holds
        unseen = self._servers.unseen if now < self._began + UNSEEN_HOLD_TIME else frozenset()
        held = {s: holds[s.key] for s in self.plan.servers if s.key in holds and s.key in self.draining}
        return HeldServers(
            frozenset(held),
            frozenset(s for s, hold in held.items() if hold.kind is Kind.DEPLOY and hold.forbids_traffic),
            frozenset(server for server in self.plan.servers if server.key in unseen),
        )

    @property
    def last_servers(self) -> frozenset[ServerKey]:
        """The servers that are in rotation only because their backends need them."""
        return self._servers.last_servers

    @property
    def min_servers(self) -> int:
        """The number of servers that each backend keeps in rotation."""
        return self._servers.min_servers

    @property
    def has_begun(self) -> bool:
        """Whether `begin` has been called."""
        return self._node is not None

    def observe(self, effects: Sequence[Effect], now: float) -> bool:
        """Process a batch of the node's effects, and return whether `handle_timeout` should be called."""
        observations, is_relevant = self._reader.read(effects, self._is_member)
        for effect in effects:
            if isinstance(effect, NameConflict):
                self._servers.note_name_conflict(effect.name, now)
        if observations:
            self._servers.observe(observations, now)
        return is_relevant

    def note_release(self, member: str, backends: Collection[str], until: float) -> None:
        """Record that `member` may stop its servers in `backends`, and is expected to do so by `until`."""
        keys = (
            registration.key
            for registration in self._registrations
            if registration.member == member and registration.backend in backends
        )
        self._servers.note_release(keys, until)

    def handle_timeout(
        self, healths: HealthByServer, now: float, answering: Collection[tuple[str, int]] = ()
    ) -> PlanStep | None:
        """Return the step that the load balancer must apply now, or None if nothing has changed.

        Args:
            healths: the health of each server. It may be empty if `needs_health` returns False.
            now: monotonic seconds.
            answering: the addresses in `moves` that have just accepted a connection.
        """
        if self._node is not None and now >= self._resync_at:
            self._resync(self._node, now)
        inputs = self._inputs(healths, now, answering)
        decision = self._servers.handle_timeout(inputs, now)
        self.state = self._servers.state(inputs, now)
        self.notes = self._servers.notes(inputs, now)
        if decision is None:
            return None
        before = self.plan
        self._plan(decision.members)
        return PlanStep(decision, before, self.plan)

    def next_deadline(self) -> float:
        """Return the latest time to call `handle_timeout`."""
        return min(self._servers.next_deadline(), self._resync_at)

    def needs_health(self, now: float) -> bool:
        """Return whether the next `handle_timeout` depends on health check results."""
        return self._servers.needs_health(self._inputs({}, now))

    def refused(self) -> Mapping[str, str]:
        """Return the live members that advertise a server that was not accepted, each with the reason."""
        facts = [fact_of(member) for member in self.members() if member.status is MemberStatus.ALIVE]
        refused = {
            fact.name: "; ".join(map(str, rejections))
            for fact in facts
            if (rejections := read_registrations(fact, self._config)[1])
        }
        texts = {Topic.NO_ROOM: "its backend is full", Topic.DISPUTED: "its address is in use by"}
        return refused | {
            note.member: f"{texts[note.topic]} {note.detail}".strip()
            for note in self.notes
            if note.topic in texts
        }

    def services_of(self, name: str) -> frozenset[str] | None:
        """Return the backends in which member `name` advertises servers, including drained servers.

        Returns None if the member is unknown, or if it advertises an invalid server. A server for a backend
        that this load balancer does not have is ignored.
        """
        if (member := self.member(name)) is None:
            return None
        registrations, rejections = read_registrations(as_if_undrained(fact_of(member)), self._config)
        if any(rejection.reason not in (NO_BACKEND, NOT_CONFIGURED) for rejection in rejections):
            return None
        return frozenset(registration.backend for registration in registrations)

    @property
    def draining(self) -> Mapping[ServerKey, DrainReason]:
        """The servers that get no new requests, and why."""
        return self._servers.draining

    @property
    def moves(self) -> tuple[Registration, ...]:
        """Registrations with a new address. Each server moves once its new address accepts connections."""
        return self._servers.moves

    @property
    def kept(self) -> tuple[str, ...]:
        """The members whose servers are being left unchanged in spite of gossip."""
        return self._servers.kept

    @property
    def full(self) -> Mapping[str, int]:
        """The backends that are full, each with the number of new servers that are waiting for a slot."""
        return self._servers.full

    def _is_member(self, name: str) -> bool:
        return self._node is not None and self._node.member(name) is not None

    def _resync(self, node: SerfNode, now: float) -> None:
        self._servers.observe(self._reader.observe_all(node.members()), now)
        self._resync_at = now + RESYNC_INTERVAL

    def _plan(self, members: tuple[Registration, ...]) -> None:
        self._registrations = members
        planned = make_plan(members, self._config)
        for rejection in planned.rejections:
            self._report(rejection)
        for mapped in planned.mapped:
            self._report(mapped)
        self.plan = planned.plan

    def _inputs(
        self, healths: HealthByServer, now: float, answering: Collection[tuple[str, int]] = ()
    ) -> PolicyInputs:
        """Collect the inputs for a decision at `now`."""
        node = self._node
        assert node is not None, "begin() has not been called"
        members = node.members()
        suspects = frozenset(node.suspects())
        alive = [member for member in members if member.status is MemberStatus.ALIVE]
        alive_at = {member.address: member.name for member in alive if member.name not in suspects}
        lost = (
            m for m in members if m.status is MemberStatus.FAILED and now < m.changed_at + RECENT_FAILURE_TIME
        )
        gone = [
            m for m in members if m.status in (MemberStatus.FAILED, MemberStatus.LEFT) or m.name in suspects
        ]
        return PolicyInputs(
            suspects=suspects,
            probe_interval=node.config.swim.probe_interval,
            last_heard=node.last_heard,
            others_alive=max(0, len(alive) - 1),
            others_lost=sum(1 for _ in lost),
            successors={(m.name, m.address.host): alive_at[m.address] for m in gone if m.address in alive_at},
            healths=healths,
            answering=frozenset(answering),
            drained=self.drained,
            silent=self.silent,
            static_servers=self._static_servers,
        )
