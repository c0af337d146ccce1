"""Tests of the order in which members are probed, gossiped to and chosen at random."""

from collections import Counter
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.swim.member import Member
from gossip.swim.member_table import MemberTable
from gossip.wire.messages import MemberState
from tests.unit.swim.harness import ME, alive


def table(n: int, seed: int = 1) -> MemberTable:
    """Return a table that contains this node and `n` other members."""
    me = Member(alive(ME), 0.0)
    members = MemberTable(me, Random(seed))
    for number in range(1, n + 1):
        members.add(Member(alive(f"n{number}"), 0.0))
    return members


def walk(members: MemberTable) -> list[str]:
    names = []
    while (member := members.next_target()) is not None:
        names.append(member.name)
    return names


@given(st.integers(0, 20), st.integers())
def test_a_round_visits_every_other_member_exactly_once(n, seed):
    members = table(n, seed)
    for _ in range(3):
        assert sorted(walk(members)) == sorted(f"n{number}" for number in range(1, n + 1))
        members.start_round(0.0)


def test_each_round_has_a_different_order():
    members = table(20)
    first = walk(members)
    members.start_round(0.0)
    assert walk(members) != first


def test_a_new_member_is_inserted_at_a_random_position():
    positions = {walk(table(8, seed)).index("n8") for seed in range(200)}
    assert positions == set(range(8))


@pytest.mark.parametrize("state", [MemberState.DEAD, MemberState.LEFT])
def test_dead_and_left_members_are_not_probed(state):
    members = table(2)
    members.by_name["n1"].enter(state, 1, 5.0)
    assert walk(members) == ["n2"]


def test_suspects_are_probed():
    members = table(1)
    members.by_name["n1"].enter(MemberState.SUSPECT, 1, 5.0)
    assert walk(members) == ["n1"]


@pytest.mark.parametrize("state", [MemberState.DEAD, MemberState.LEFT])
def test_a_new_round_reaps_members_that_were_gone_before_the_cutoff(state):
    members = table(2)
    gone = members.by_name["n1"]
    gone.enter(state, 1, 5.0)
    assert members.start_round(5.0) == []
    assert members.start_round(5.1) == [gone]
    assert list(members.by_name) == [ME, "n2"]
    assert len(members) == 2


def test_a_new_round_never_reaps_this_node():
    members = table(1)
    members.me.enter(MemberState.LEFT, 1, 5.0)
    assert members.start_round(100.0) == []
    assert members.by_name[ME] is members.me


def gossip_targets(members: MemberTable, k: int) -> list[str]:
    return [m.name for m in members.next_gossip_targets(k, lambda m: m is not members.me)]


@given(st.integers(1, 20), st.integers(1, 5), st.integers())
def test_all_others_get_gossip_once_before_any_gets_it_again(n, k, seed):
    members = table(n, seed)
    visited = []
    while len(visited) < 3 * n:
        visited += gossip_targets(members, k)
    for start in range(0, 3 * n, n):
        assert len(set(visited[start : start + n])) == n


def test_with_fewer_gossip_targets_than_requested_each_is_returned_once():
    members = table(2)
    for _ in range(3):
        assert sorted(gossip_targets(members, 5)) == ["n1", "n2"]


def test_without_eligible_gossip_targets_the_ring_is_scanned_once():
    members = table(3)
    asked = []
    assert list(members.next_gossip_targets(2, lambda m: bool(asked.append(m.name)))) == []
    assert sorted(asked) == [ME, "n1", "n2", "n3"]


def test_requesting_zero_gossip_targets_returns_none():
    members = table(3)
    assert gossip_targets(members, 0) == []


def test_an_unconsumed_gossip_target_is_returned_by_the_next_call():
    members = table(5)
    expected = [*gossip_targets(members, 5), *gossip_targets(members, 5)][:5]
    targets = members.next_gossip_targets(3, lambda m: m is not members.me)
    assert [next(targets).name, next(targets).name] == expected[:2]
    targets.close()
    assert gossip_targets(members, 1) == expected[2:3]


@given(st.integers(2, 12), st.integers(), st.data())
def test_dropping_a_member_does_not_skip_or_repeat_gossip_targets(n, seed, data):
    members = table(n, seed)
    visited = gossip_targets(members, data.draw(st.integers(0, n)))
    dropped = data.draw(st.sampled_from([f"n{number}" for number in range(1, n + 1)]))
    members.drop(members.by_name[dropped])
    if dropped in visited:
        visited.remove(dropped)
    visited += gossip_targets(members, n - 1 - len(visited))
    assert sorted(visited) == sorted({f"n{number}" for number in range(1, n + 1)} - {dropped})


def test_choose_returns_distinct_eligible_members():
    members = table(10)
    chosen = members.choose(4, lambda m: m is not members.me and m.name != "n3")
    assert len({m.name for m in chosen}) == 4
    assert not {ME, "n3"} & {m.name for m in chosen}


def test_choose_returns_all_members_if_more_are_requested_than_exist():
    members = table(3)
    assert {m.name for m in members.choose(9, lambda m: m is not members.me)} == {"n1", "n2", "n3"}


def test_a_rare_eligible_member_is_found():
    members = table(500)
    assert [m.name for m in members.choose(1, lambda m: m.name == "n77")] == ["n77"]


def test_choose_returns_nothing_if_no_member_is_eligible():
    members = table(3)
    assert members.choose(2, lambda _: False) == []


def test_choose_returns_nothing_from_a_table_without_other_members():
    members = table(0)
    assert members.choose(2, lambda m: m is not members.me) == []


def test_all_members_are_chosen_about_equally_often():
    members = table(10)
    counts = Counter(m.name for _ in range(2000) for m in members.choose(3, lambda m: m is not members.me))
    assert len(counts) == 10
    assert max(counts.values()) < 1.25 * min(counts.values())


def test_has_others_alive_counts_suspects_but_not_dead_members():
    members = table(1)
    assert members.has_others_alive()
    members.by_name["n1"].enter(MemberState.SUSPECT, 1, 5.0)
    assert members.has_others_alive()
    members.by_name["n1"].enter(MemberState.DEAD, 1, 5.0)
    assert not members.has_others_alive()


def test_rare_eligible_members_are_chosen_equally_often():
    members = table(500)
    counts = Counter(
        m.name for _ in range(300) for m in members.choose(1, lambda m: m.name in ("n77", "n99", "n400"))
    )
    assert min(counts.values()) > 60
    assert len(counts) == 3


def test_the_same_seed_makes_the_same_choices():
    def run(seed: int) -> list[str]:
        members = table(10, seed)
        return [m.name for m in members.choose(3, lambda m: m is not members.me)] + walk(members)

    assert run(5) == run(5) != run(6)


@given(st.integers(2, 12), st.integers(), st.data())
def test_dropping_a_member_during_a_round_does_not_skip_or_repeat_probes(n, seed, data):
    members = table(n, seed)
    walked = [members.next_target().name for _ in range(data.draw(st.integers(0, n)))]
    dropped = data.draw(st.sampled_from([f"n{number}" for number in range(1, n + 1)]))
    members.drop(members.by_name[dropped])
    walked += walk(members)
    everybody = {f"n{number}" for number in range(1, n + 1)}
    assert sorted(set(walked) | {dropped}) == sorted(everybody)
    assert len(walked) == len(set(walked))
    assert len(members) == n
