"""Converts gossip's membership events to the observations that `lb.policy.server_set` takes.

Each member is validated on its own: for example, its address must be allowed and it must name a port. No
decisions are made here.
"""

from collections.abc import Callable, Iterable, Sequence
from copy import copy

from msgspec.structs import replace

from gossip.serf.effects import (
    Effect,
    MemberFailed,
    MemberJoined,
    MemberLeaving,
    MemberLeft,
    MemberReaped,
    MemberSuspected,
    MemberUpdated,
    PushPullReceived,
    SuspicionRefuted,
)
from gossip.serf.members import MemberStatus, SerfMember
from gossip.swim.effects import NameConflict
from gossip.swim.evidence import Evidence
from gossip.wire.messages import Alive
from lb.policy.holds import holds_by_server
from lb.policy.members import MemberState, read_member
from lb.policy.plan import (
    MemberFact,
    PlanConfig,
    Rejection,
    as_if_undrained,
    read_registrations,
    service_addresses,
)
from lb.policy.tracked_server import MemberObservation

MAX_REPORTERS = 5
"""The maximum number of members that are recorded as having reported a failure."""
MEMBER_EVENTS = (MemberJoined, MemberUpdated, MemberLeaving, MemberLeft, MemberFailed)
_SUSPICION_EVENTS = (MemberSuspected, SuspicionRefuted)


class MemberReader:
    """Converts members and membership events to observations."""

    __slots__ = ("_config", "_known", "_report")

    def __init__(self, config: PlanConfig, report: Callable[[Rejection], None]) -> None:
        """Read tags according to `config`. `report` is called with each rejection, every time."""
        self._config = config
        self._report = report
        # What each member's last announcement says. Every member is read again at each resync.
        self._known: dict[str, tuple[Alive, MemberState, MemberObservation]] = {}

    def observe(self, member: SerfMember) -> MemberObservation:
        """Return the status and the registrations of `member`."""
        _, state, observation = self._parsed(member)
        for rejection in state.rejections:
            self._report(rejection)
        return replace(observation, status=member.status)

    def state_of(self, member: SerfMember) -> MemberState:
        """Return `member` as the snapshot shows it."""
        _, state, _ = self._parsed(member)
        if (state.status, state.changed_at) == (member.status, member.changed_at):
            return state
        return replace(state, status=member.status, changed_at=member.changed_at)

    def _parsed(self, member: SerfMember) -> tuple[Alive, MemberState, MemberObservation]:
        alive, known = member.alive, self._known.get(member.name)
        if known is None or known[0] is not alive:
            fact = fact_of(member)
            state = read_member(fact, member.changed_at, self._config)
            known = self._known[member.name] = (alive, state, self._observation(fact, state))
        return known

    def _observation(self, fact: MemberFact, state: MemberState) -> MemberObservation:
        undrained = as_if_undrained(fact)
        active = state.registrations if undrained == fact else read_registrations(fact, self._config)[0]
        return MemberObservation(
            fact.name,
            fact.status,
            state.registrations,
            drained_backends=frozenset(r.backend for r in state.registrations) - {r.backend for r in active},
            service_addresses=service_addresses(undrained, self._config),
            holds=holds_by_server(state),
            is_supervised=state.is_supervised,
        )

    def read(
        self, effects: Sequence[Effect], is_member: Callable[[str], bool]
    ) -> tuple[list[MemberObservation], bool]:
        """Return the observations in a batch of effects, and whether the batch calls for a new decision.

        `is_member` returns whether a name is currently in the member list.
        """
        observations: list[MemberObservation] = []
        is_relevant = False
        for effect in effects:
            if isinstance(effect, MemberFailed):
                observations.append(_with_evidence(self.observe(effect.member), effect.evidence))
            elif isinstance(effect, MEMBER_EVENTS):
                observations.append(self.observe(effect.member))
            elif isinstance(effect, MemberReaped):
                is_relevant = True
                # A failed member expires although it may only be cut off, so its health check still decides.
                if effect.member.status is not MemberStatus.FAILED:
                    observations.append(MemberObservation(effect.member.name, MemberStatus.LEFT))
            elif isinstance(effect, PushPullReceived):
                is_relevant = True
                # A member that left before we joined has no entry of its own. Peers only send its name.
                gone = [name for name in effect.left if not is_member(name)]
                observations += [MemberObservation(name, MemberStatus.LEFT) for name in gone]
            elif isinstance(effect, _SUSPICION_EVENTS):
                is_relevant = True
        return observations, is_relevant or bool(observations)

    def observe_all(self, members: Iterable[SerfMember]) -> list[MemberObservation]:
        """Return an observation for each of `members`, and forget all other members."""
        observations = [self.observe(member) for member in members]
        self._known = {each.member: self._known[each.member] for each in observations}
        return observations


def events_to_keep(effects: Iterable[Effect]) -> list[Effect]:
    """Return the effects that the policy uses, in a form that can be read later.

    The node goes on changing the member in an effect, so each member is replaced by a copy.
    """
    events: list[Effect] = []
    for effect in effects:
        if isinstance(effect, MEMBER_EVENTS):
            events.append(replace(effect, member=copy(effect.member)))
        elif isinstance(effect, (*_SUSPICION_EVENTS, MemberReaped, PushPullReceived, NameConflict)):
            events.append(effect)
    return events


def fact_of(member: SerfMember) -> MemberFact:
    """Return the fields of `member` that the policy uses."""
    return MemberFact(member.name, member.status, member.address.host, member.tags)


def _with_evidence(observation: MemberObservation, evidence: Evidence) -> MemberObservation:
    reporters, probe = _reporters(evidence), evidence.probe
    # Without a probe of its own, this node has the failure from others. A nack is a relay's failed probe.
    has_second_opinion = probe is None or bool(probe.nacked) or len(reporters) > 1
    return replace(observation, said_by=reporters, has_second_opinion=has_second_opinion)


def _reporters(evidence: Evidence) -> tuple[str, ...]:
    """Return the members that declared, first suspected or confirmed a failure, without duplicates."""
    names = dict.fromkeys((evidence.reporter, evidence.accuser, *evidence.witnesses))
    return tuple(name for name in names if name)[:MAX_REPORTERS]
