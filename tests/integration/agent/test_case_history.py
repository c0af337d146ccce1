"""The history that the agent keeps for suspected and failed members."""

import pytest

from gossip.agent.diagnosis.member_history import MAX_ENTRIES, MAX_ENTRIES_PER_MEMBER, MemberHistory
from gossip.serf.effects import (
    MemberFailed,
    MemberJoined,
    MemberLeaving,
    MemberLeft,
    MemberReaped,
    MemberSuspected,
    MemberUpdated,
    QueryFinished,
    SuspicionConfirmed,
    SuspicionRefuted,
)
from gossip.serf.members import MemberStatus, SerfMember
from gossip.swim.evidence import Evidence
from tests.unit.swim.harness import address_of, alive

EVIDENCE = Evidence("n2", "n2", incarnation=7)


def member(name: str) -> SerfMember:
    return SerfMember(alive(name, 3), MemberStatus.ALIVE, 0, 0.0)


def suspected(name: str) -> MemberSuspected:
    return MemberSuspected(member(name), "n2", EVIDENCE)


def kinds(history: MemberHistory, name: str) -> list[str]:
    case = history.case(name)
    return [entry.kind for entry in case.entries] if case else []


def count_entries(history: MemberHistory) -> int:
    return sum(len(case.entries) for _, case in history)


def test_history_lists_all_events_in_order():
    history = MemberHistory()
    n1 = member("n1")
    effects = [
        MemberSuspected(n1, "n2", EVIDENCE),
        SuspicionConfirmed(n1, EVIDENCE),
        SuspicionRefuted(n1, EVIDENCE),
        MemberFailed(n1, EVIDENCE),
        MemberJoined(n1),
        MemberLeaving(n1),
        MemberLeft(n1),
        MemberReaped(n1),
    ]
    for at, effect in enumerate(effects):
        history.observe([effect, QueryFinished(1), MemberUpdated(n1)], float(at))
    case = history.case("n1")
    assert kinds(history, "n1") == [
        "suspected", "confirmed", "refuted", "failed", "returned", "leaving", "left", "reaped",
    ]  # fmt: skip
    assert [entry.at for entry in case.entries] == list(range(8))
    assert [entry.evidence for entry in case.entries] == [EVIDENCE] * 4 + [None] * 4
    assert [entry.incarnation for entry in case.entries] == [7] * 4 + [3] * 4
    assert {entry.address for entry in case.entries} == {address_of("n1")}
    assert case.forgotten == 0


@pytest.mark.parametrize("effect", [MemberJoined, MemberUpdated])
def test_healthy_member_has_no_history(effect):
    history = MemberHistory()
    history.observe([effect(member("n1"))], 1.0)
    assert history.case("n1") is None
    assert count_entries(history) == 0


def test_only_the_latest_entries_per_member_are_kept():
    history = MemberHistory()
    for at in range(MAX_ENTRIES_PER_MEMBER):
        history.observe([suspected("n1")], float(at))
    assert count_entries(history) == MAX_ENTRIES_PER_MEMBER
    assert history.case("n1").forgotten == 0
    history.observe([suspected("n1")], 99.0)
    assert count_entries(history) == MAX_ENTRIES_PER_MEMBER
    assert history.case("n1").forgotten == 1
    assert [entry.at for entry in history.case("n1").entries][::31] == [1.0, 99.0]


def test_least_recently_changed_history_is_evicted():
    history = MemberHistory()
    for number in range(MAX_ENTRIES):
        history.observe([suspected(f"n{number}")], 1.0)
    assert count_entries(history) == MAX_ENTRIES
    assert kinds(history, "n0") == ["suspected"]
    history.observe([suspected("n0")], 2.0)  # not the oldest any more, but one entry too many
    assert kinds(history, "n0") == ["suspected"] * 2
    assert history.case("n1") is None
    assert count_entries(history) == MAX_ENTRIES
