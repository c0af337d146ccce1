"""Tests for working out which seeds are missing from the cluster."""

from gossip.serf.seeds import (
    MAX_EXPECTED_NAMES,
    MAX_ONE_OFF_SEEDS,
    RECHECK_PERIOD,
    SeedKind,
    Seeds,
    SeedTerms,
)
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


def test_oldest_one_off_seed_is_evicted_at_the_limit_and_configured_seeds_stay():
    seeds = seeds_at(HERE)
    seeds.remember_one_off(["web", *map(str, range(MAX_ONE_OFF_SEEDS))])
    assert len(seeds.names()) == 1 + MAX_ONE_OFF_SEEDS
    seeds.remember_one_off(["new"])
    assert len(seeds.names()) == 1 + MAX_ONE_OFF_SEEDS
    assert (*seeds.names()[:2], seeds.names()[-1]) == ("web", "1", "new")
    assert seeds.kind("web") is SeedKind.CONFIGURED


def one_off_at(*addresses):
    seeds = Seeds()
    seeds.remember_one_off(["web"])
    seeds.resolved({"web": addresses})
    return seeds


def test_one_off_seed_leads_only_to_the_members_that_have_responded_even_after_it_moves():
    seeds = one_off_at(HERE)
    seeds.tie_one_off(THERE, ["other"])
    assert seeds.expected_names(HERE) == ()
    seeds.tie_one_off(HERE, ["lb"])
    seeds.resolved({"web": (THERE,)})
    assert seeds.addresses("web") == (THERE,)
    assert seeds.expected_names(THERE) == ("lb",)


def test_one_off_seed_keeps_its_latest_members_at_the_limit():
    seeds = one_off_at(HERE)
    for number in range(MAX_EXPECTED_NAMES + 1):
        seeds.tie_one_off(HERE, [str(number)])
    assert sorted(map(int, seeds.expected_names(HERE))) == list(range(1, MAX_EXPECTED_NAMES + 1))


def test_failed_command_drops_only_the_one_off_seeds_that_never_responded():
    seeds = one_off_at(HERE)
    seeds.tie_one_off(HERE, ["lb"])
    seeds.remember(["configured"])
    seeds.remember_one_off(["typo"])
    seeds.forget_unanswered(["web", "configured", "typo", "typo"])
    assert seeds.names() == ("web", "configured")


def test_configured_seed_leads_to_any_agent_even_at_the_address_of_a_cached_seed():
    seeds = seeds_at(HERE)
    seeds.remember(["cached"], SeedTerms(SeedKind.CACHED, ("web-1",)))
    seeds.resolved({"cached": (HERE, THERE)})
    assert (seeds.expected_names(HERE), seeds.expected_names(THERE)) == ((), ("web-1",))


def test_only_cached_seeds_expire_with_the_first_peer():
    seeds = Seeds()
    for kind in SeedKind:
        seeds.remember([kind.value], SeedTerms(kind))
    assert seeds.unexpired(seeds.names(), was_member=False) == seeds.names()
    assert seeds.unexpired(seeds.names(), was_member=True) == ("configured", "default", "one-off")


def test_a_seed_that_returns_to_an_earlier_address_must_respond_there_again():
    seeds, first, second = Seeds(), Address("10.0.0.1", 7946), Address("10.0.0.2", 7946)
    seeds.remember(["seed"])
    for address in (first, second, first):
        seeds.resolved({"seed": (address,)})
        assert seeds.unseen([], 0.0) == ("seed",)
        seeds.answered(address, 0.0)
        assert seeds.unseen([], 0.0) == ()
