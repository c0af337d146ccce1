"""Gossip's events become observations, and invalid members are reported."""

import pytest

from gossip.serf.effects import (
    MemberFailed,
    MemberJoined,
    MemberReaped,
    MemberSuspected,
    PushPullReceived,
    SuspicionRefuted,
    UserEventReceived,
)
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.tags import encode_tags
from gossip.swim.evidence import Evidence
from gossip.wire.messages import Alive
from gossip.wire.serf_messages import UserEvent
from lb.policy.observations import MemberReader
from lb.policy.plan import PlanConfig, Registration, Rejection
from lb.policy.tracked_server import MemberObservation, ServerStatus


def member(name: str = "a", status: MemberStatus = MemberStatus.ALIVE, **tags: str) -> SerfMember:
    meta = encode_tags(tags or {"role": "backend", "port": "80"})
    alive = Alive(
        incarnation=1,
        node=name,
        addr=bytes((10, 0, 0, 1)),
        port=7946,
        meta=meta,
        versions=bytes((1, 5, 2, 2, 5, 4)),
    )
    return SerfMember(alive, status, 1, 0.0)


def nobody(_name: str) -> bool:
    return False


def member_reader() -> MemberReader:
    return MemberReader(PlanConfig(), pytest.fail)


CLAIM = Registration("web", "a", "10.0.0.1", 80, 100)


def test_server_member_is_observed_with_its_registration() -> None:
    assert member_reader().observe(member()) == MemberObservation("a", MemberStatus.ALIVE, (CLAIM,))


@pytest.mark.parametrize("tags", [{"out:role": "backend", "port": "80"}, {"out.web": "80"}])
def test_server_drained_by_its_member_keeps_its_registration(tags: dict[str, str]) -> None:
    seen = member_reader().observe(member(**tags))
    assert (seen.status, seen.registrations, seen.drained_backends) == (MemberStatus.ALIVE, (CLAIM,), {"web"})
    assert seen.status_of(CLAIM.key, seen.status) is ServerStatus.DRAINED
    assert seen.status_of(CLAIM.key, MemberStatus.FAILED) is ServerStatus.GONE


def test_all_members_are_observed() -> None:
    seen = member_reader().observe_all([member("a"), member("b", role="lb")])
    assert [observation.registrations for observation in seen] == [(CLAIM,), ()]


def test_invalid_member_is_reported_and_observed_without_a_registration() -> None:
    rejections: list[Rejection] = []
    reader = MemberReader(PlanConfig(), rejections.append)
    assert reader.observe(member(role="backend", port="0")).registrations == ()
    assert rejections == [Rejection("a", "port tag is not a port")]


def test_member_events_become_observations() -> None:
    failed, left = member("b", MemberStatus.FAILED), member("b", MemberStatus.LEFT)
    effects = [MemberJoined(member()), MemberFailed(failed), MemberReaped(left)]
    sightings, is_relevant = member_reader().read(effects, nobody)
    assert is_relevant
    assert [(s.member, s.status) for s in sightings] == [
        ("a", MemberStatus.ALIVE),
        ("b", MemberStatus.FAILED),
        ("b", MemberStatus.LEFT),
    ]


@pytest.mark.parametrize(
    ("witnesses", "said_by"), [("def", "bcdef"), ("defg", "bcdef"), ("cbd", "bcd")], ids=["5", "6", "twice"]
)
def test_failure_records_its_first_five_reporters(witnesses: str, said_by: str) -> None:
    evidence = Evidence(reporter="b", accuser="c", witnesses=tuple(witnesses))
    (observation,), _ = member_reader().read(
        [MemberFailed(member("a", MemberStatus.FAILED), evidence)], nobody
    )
    assert observation.said_by == tuple(said_by)


def test_suspicion_calls_for_a_decision_but_is_not_an_observation() -> None:
    for effect in (MemberSuspected(member(), "b"), SuspicionRefuted(member())):
        assert member_reader().read([effect], nobody) == ([], True)


def test_names_that_a_peer_reports_as_left_count_only_if_they_are_not_members() -> None:
    effect = PushPullReceived((), ("a", "b"), initiated=True)
    sightings, is_relevant = member_reader().read([effect], lambda name: name == "a")
    assert is_relevant
    assert sightings == [MemberObservation("b", MemberStatus.LEFT)]


def test_other_effects_are_ignored() -> None:
    event = UserEventReceived(UserEvent(ltime=1, name="x", payload=b"", coalesce=False))
    assert member_reader().read([event], nobody) == ([], False)
