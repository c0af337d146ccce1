"""The decisions of one load balancer, without I/O: gossip's effects in, plans out; used like the core.

It connects `discovery` (gossip's reports), `server_set` (which servers are in the file, and when) and `plan`
(the resulting lines). `lb.controller` has a balancer carry the plans out; `lb.sim.balancer` holds the same
object on virtual time.
"""

import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from copy import deepcopy
from functools import partial

from msgspec import Struct

from gossip.serf.effects import Effect
from gossip.serf.members import MemberStatus
from gossip.serf.node import SerfNode
from gossip.swim.effects import NameConflict
from lb.policy.decision import Decision, Note, PolicyPhase, PolicyState, Topic
from lb.policy.dry_run import Forecast, forecast
from lb.policy.health import HealthByServer
from lb.policy.inputs import PolicyInputs
from lb.policy.observations import Membership, fact_of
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

RESYNC_INTERVAL = 30.0
"""Seconds between two checks of all members, which make up for missed events."""
LOST_FOR = 300.0
"""Seconds for which a failed member counts when a balancer asks whether it is on the smaller side."""


class PlanStep(Struct, frozen=True):
    """A decision, and the plans before and after it."""

    decision: Decision
    before: Plan
    after: Plan


class Reconciler:
    """Keeps the plan in step with the members.

    Call `observe` with each batch of the node's effects, from the first one, and `begin` once the node runs;
    from then on call `handle_timeout` whenever `observe` returned True, and at `next_deadline`. `now` is the
    node's own monotonic clock. `drained` and `silent` may be changed at any time.
    """

    __slots__ = (
        "_complain",
        "_config",
        "_members",
        "_membership",
        "_node",
        "_resync_at",
        "_servers",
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
        complain: Callable[[Rejection | MappedName], None],
    ) -> None:
        """Begin with an empty plan; `complain` gets what is wrong with members, every time it is seen."""
        self._servers = servers
        self._config = config
        self._complain = complain
        self._membership = Membership(config, complain)
        self._node: SerfNode | None = None
        self._resync_at = math.inf
        self._members: tuple[Registration, ...] = ()
        self.drained: Mapping[str, int] = {}  # members that a person has drained, and since when
        self.silent: frozenset[ServerKey] = frozenset()  # servers that have requests and answer none
        self.plan: Plan = make_plan((), config).plan
        self.state = PolicyState(PolicyPhase.EMPTY)  # as of the last `handle_timeout`
        self.notes: tuple[Note, ...] = ()  # notes about individual members, as of the same time

    def start_from(self, claims: Iterable[Registration], now: float) -> None:
        """Begin with the servers of an old file, before gossip has reported anything."""
        claims = tuple(sorted(claims))
        self._servers.seed(claims, now)
        self._plan(claims)

    def begin(self, node: SerfNode, now: float) -> None:
        """Follow `node` from now on."""
        self._node = node
        self._resync(node, now)

    def replanned(self, config: PlanConfig) -> Plan:
        """Return the plan for the servers of the last decision under other rules."""
        return make_plan(self._members, config).plan

    def reconfigure(self, config: PlanConfig) -> None:
        """Use other rules from now on."""
        self.plan = self.replanned(config)
        self._config = config
        self._membership = Membership(config, self._complain)
        self._resync_at = -math.inf

    def rehearsal(self, healths: HealthByServer, now: float) -> Callable[[], Forecast | None]:
        """Return a function that tells the next change if nothing else happens; any thread may call it."""
        return partial(forecast, deepcopy(self._servers), self._view(healths, now), now)

    def plan_for(self, members: Iterable[Registration]) -> Plan:
        """Return the plan with these lines."""
        return make_plan(members, self._config).plan

    @property
    def reserved_names(self) -> frozenset[str]:
        """Names of servers that are not members."""
        return self._config.reserved_names

    @property
    def has_begun(self) -> bool:
        """Whether it follows a node."""
        return self._node is not None

    def observe(self, effects: Sequence[Effect], now: float) -> bool:
        """Process a batch of the node's effects; return whether there is reason to call `handle_timeout`."""
        sightings, is_relevant = self._membership.read(effects, self._is_member)
        for effect in effects:
            if isinstance(effect, NameConflict):
                self._servers.note_rival(effect.name, now)
        if sightings:
            self._servers.observe(sightings, now)
        return is_relevant

    def note_release(self, member: str, backends: Collection[str], until: float) -> None:
        """Note that `member` was told that its servers in `backends` may stop; expect it `until` then."""
        keys = (claim.key for claim in self._members if claim.member == member and claim.backend in backends)
        self._servers.note_release(keys, until)

    def handle_timeout(
        self, healths: HealthByServer, now: float, answering: Collection[tuple[str, int]] = ()
    ) -> PlanStep | None:
        """Return what must become true now, None if nothing has changed.

        Args:
            healths: the balancer's verdict on each server; it may be empty unless `needs_health`.
            now: monotonic seconds.
            answering: hosts and ports of `moves` that just accepted a connection.
        """
        if self._node is not None and now >= self._resync_at:
            self._resync(self._node, now)
        view = self._view(healths, now, answering)
        decision = self._servers.handle_timeout(view, now)
        self.state = self._servers.state(view, now)
        self.notes = self._servers.notes(view, now)
        if decision is None:
            return None
        before = self.plan
        self._plan(decision.members)
        return PlanStep(decision, before, self.plan)

    def next_deadline(self) -> float:
        """Return when to call `handle_timeout` at the latest."""
        return min(self._servers.next_deadline(), self._resync_at)

    def needs_health(self, now: float) -> bool:
        """Return whether the balancer's verdict on its servers matters at the next `handle_timeout`."""
        return self._servers.needs_health(self._view({}, now))

    def refused(self) -> Mapping[str, str]:
        """Return the alive members that ask to be servers and are none, with the reasons."""
        members = self._node.members() if self._node is not None else ()
        facts = [fact_of(member) for member in members if member.status is MemberStatus.ALIVE]
        refused = {
            fact.name: "; ".join(map(str, rejections))
            for fact in facts
            if (rejections := read_registrations(fact, self._config)[1])
        }
        words = {Topic.NO_ROOM: "its backend is full", Topic.DISPUTED: "its address is in use by"}
        return refused | {
            note.member: f"{words[note.topic]} {note.detail}".strip()
            for note in self.notes
            if note.topic in words
        }

    def services_of(self, name: str) -> frozenset[str] | None:
        """Return the backends in which the member `name` has or had servers, also those taken out.

        None: it is not known, or something that it asks for is refused.
        """
        member = self._node.member(name) if self._node is not None else None
        if member is None:
            return None
        claims, rejections = read_registrations(as_if_undrained(fact_of(member)), self._config)
        if any(rejection.reason not in (NO_BACKEND, NOT_CONFIGURED) for rejection in rejections):
            return None
        return frozenset(claim.backend for claim in claims)

    @property
    def draining(self) -> Mapping[ServerKey, DrainReason]:
        """The servers that get no new requests, and why."""
        return self._servers.draining

    @property
    def moves(self) -> tuple[Registration, ...]:
        """New places of servers, which may be taken as soon as a server answers there."""
        return self._servers.moves

    @property
    def kept(self) -> tuple[str, ...]:
        """Members whose servers stay unchanged although gossip says otherwise."""
        return self._servers.kept

    @property
    def full(self) -> Mapping[str, int]:
        """Backends that are full, and how many newcomers wait for room in each."""
        return self._servers.full

    def _is_member(self, name: str) -> bool:
        return self._node is not None and self._node.member(name) is not None

    def _resync(self, node: SerfNode, now: float) -> None:
        self._servers.observe(self._membership.sight_all(node.members()), now)
        self._resync_at = now + RESYNC_INTERVAL

    def _plan(self, members: tuple[Registration, ...]) -> None:
        self._members = members
        planned = make_plan(members, self._config)
        for rejection in planned.rejections:
            self._complain(rejection)
        for mapped in planned.mapped:
            self._complain(mapped)
        self.plan = planned.plan

    def _view(
        self, healths: HealthByServer, now: float, answering: Collection[tuple[str, int]] = ()
    ) -> PolicyInputs:
        """Return all that is known at `now`."""
        node = self._node
        assert node is not None, "a reconciler that has not begun"
        members = node.members()
        suspects = frozenset(node.suspects())
        living = [member for member in members if member.status is MemberStatus.ALIVE]
        living_at = {member.address: member.name for member in living if member.name not in suspects}
        lost = (m for m in members if m.status is MemberStatus.FAILED and now < m.changed_at + LOST_FOR)
        gone = [
            m for m in members if m.status in (MemberStatus.FAILED, MemberStatus.LEFT) or m.name in suspects
        ]
        return PolicyInputs(
            suspects=suspects,
            probe_interval=node.config.swim.probe_interval,
            last_heard=node.last_heard,
            others_alive=max(0, len(living) - 1),
            others_lost=sum(1 for _ in lost),
            successors={
                (m.name, m.address.host): living_at[m.address] for m in gone if m.address in living_at
            },
            healths=healths,
            answering=frozenset(answering),
            drained=self.drained,
            silent=self.silent,
        )
