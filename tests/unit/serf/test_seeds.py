"""Tests for working out which seeds are missing from the cluster."""

from gossip.serf.seeds import MAX_SEEDS, RECHECK_PERIOD, Seeds
from gossip.wire.address import Address

HERE, THERE = Address("10.0.0.1", 7946), Address("10.0.0.2", 7946)


def seeds_at(*addresses):
    seeds = Seeds()
    seeds.remember(["web"])
    seeds.resolved({"web": addresses})
    return seeds


def test_a_seed_that_was_never_resolved_is_unseen():
    seeds = Seeds()
    seeds.remember(["web"])
    assert seeds.unseen([HERE], 0.0) == ("web",)


def test_a_seed_without_an_address_is_unseen():
    assert seeds_at().unseen([HERE], 0.0) == ("web",)


def test_a_seed_is_seen_when_all_its_addresses_are_members():
    assert seeds_at(HERE, THERE).unseen([HERE], 0.0) == ("web",)
    assert seeds_at(HERE, THERE).unseen([HERE, THERE], 0.0) == ()


def test_successful_contact_counts_until_a_member_is_gone():
    seeds = seeds_at(HERE, THERE)
    seeds.answered(THERE, 1.0)
    assert seeds.unseen([HERE], 1.0) == ()
    seeds.member_gone(2.0)
    assert seeds.unseen([HERE], 2.0 + RECHECK_PERIOD) == ("web",)


def test_successful_contact_is_ignored_during_the_recheck_period():
    seeds = seeds_at(HERE, THERE)
    seeds.member_gone(1.0)
    seeds.answered(THERE, 2.0)
    assert seeds.unseen([HERE], 1.0 + RECHECK_PERIOD) == ("web",)
    seeds.answered(THERE, 1.0 + RECHECK_PERIOD)
    assert seeds.unseen([HERE], 1.0 + RECHECK_PERIOD) == ()


def test_seed_at_a_live_members_address_is_unseen_during_the_recheck_period():
    """A newly started container may have been given the address of the container that stopped."""
    seeds = seeds_at(HERE)
    seeds.member_gone(1.0)
    assert seeds.unseen([HERE], 1.0 + RECHECK_PERIOD - 0.1) == ("web",)
    assert seeds.unseen([HERE], 1.0 + RECHECK_PERIOD) == ()


def test_contact_with_a_non_seed_address_is_not_remembered():
    seeds = seeds_at(HERE)
    seeds.answered(THERE, 0.0)
    seeds.resolved({"web": (THERE,)})
    assert seeds.unseen([], 0.0) == ("web",)


def test_a_seed_that_moved_is_unseen_at_its_new_address():
    seeds = seeds_at(HERE)
    seeds.answered(HERE, 0.0)
    seeds.resolved({"web": (THERE,)})
    assert seeds.unseen([HERE], 0.0) == ("web",)


def test_addresses_of_names_that_are_not_seeds_are_ignored():
    seeds = Seeds()
    seeds.resolved({"web": (HERE,)})
    assert seeds.names() == ()


def test_oldest_seed_is_evicted_at_the_limit():
    seeds = Seeds()
    seeds.remember(map(str, range(MAX_SEEDS)))
    assert len(seeds) == MAX_SEEDS
    seeds.remember(["0"])
    assert seeds.names()[0] == "0"
    seeds.remember(["new"])
    assert len(seeds) == MAX_SEEDS
    assert (seeds.names()[0], seeds.names()[-1]) == ("1", "new")


def test_a_seed_that_returns_to_an_earlier_address_must_respond_there_again():
    seeds, first, second = Seeds(), Address("10.0.0.1", 7946), Address("10.0.0.2", 7946)
    seeds.remember(["seed"])
    for address in (first, second, first):
        seeds.resolved({"seed": (address,)})
        assert seeds.unseen([], 0.0) == ("seed",)
        seeds.answered(address, 0.0)
        assert seeds.unseen([], 0.0) == ()
