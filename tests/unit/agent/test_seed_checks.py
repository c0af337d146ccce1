"""Which seeds an agent checks, which addresses it contacts, and which it reports as silent."""

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.agent.node.seed_checks import (
    CHECK_INTERVAL,
    CHECKS_PER_ROUND,
    CONTACTS_PER_CHECK,
    RESPONSE_LIFETIME,
    SILENCE_LIFETIME,
    SILENT_AFTER,
    ContactHistory,
    Outcome,
    next_wait,
    seeds_to_check,
)
from gossip.serf.seeds import SeedKind, Seeds, SeedTerms
from gossip.wire.address import Address

FOUND = [Address(f"10.0.0.{number}", 7946) for number in range(1, 10)]
FIRST = FOUND[0]


@pytest.fixture
def history():
    return ContactHistory()


@given(st.integers(1, 16_000))
def test_chance_of_a_check_falls_with_the_cluster_size(alive):
    chance = CHECKS_PER_ROUND / alive
    assert next_wait(alive, lambda: chance * (1 - 1e-6)) == (CHECK_INTERVAL, True)
    assert not next_wait(alive, lambda: chance * (1 + 1e-6)).ends_in_check


@pytest.mark.parametrize("alive", [0, 1, 3, 4, 32, 200])
def test_lookups_per_round_do_not_grow_with_the_cluster(alive):
    random = Random(0).random
    waits = [next_wait(alive, random) for _ in range(4000)]
    rounds = sum(wait.seconds for wait in waits) / CHECK_INTERVAL
    checks = sum(wait.ends_in_check for wait in waits)
    assert alive * checks / rounds == pytest.approx(min(alive, CHECKS_PER_ROUND), rel=0.1)


def test_a_member_of_a_large_cluster_wakes_up_once_a_minute():
    assert next_wait(5000, Random(0).random) == (60, False)


def test_ip_addresses_are_checked_only_without_peers():
    seeds = Seeds()
    seeds.remember(["gossip", "10.0.0.1", "lb/[fd00::1]:7946"])
    assert seeds_to_check(seeds, is_alone=False) == ["gossip"]
    assert seeds_to_check(seeds, is_alone=True) == list(seeds.names())


def test_one_off_and_cached_seeds_are_not_checked():
    seeds = Seeds()
    for kind in SeedKind:
        seeds.remember([kind.value], SeedTerms(kind))
    assert seeds_to_check(seeds, is_alone=True) == ["configured", "default"]


def test_addresses_of_live_members_are_not_contacted(history):
    assert history.to_contact(FOUND, FOUND[1:], 0) == [FIRST]


def test_dead_addresses_do_not_keep_the_others_waiting(history):
    tried = []
    for now in range(len(FOUND) // CONTACTS_PER_CHECK):
        for address in history.to_contact(FOUND, (), now):
            history.contacted(address, Outcome.SILENT, now)
            tried.append(address)
    assert tried == FOUND


def test_virtual_address_is_contacted_again_after_a_while(history):
    history.contacted(FIRST, Outcome.JOINED, 0)
    assert history.to_contact([FIRST], (), RESPONSE_LIFETIME - 1) == []
    assert history.to_contact([FIRST], (), RESPONSE_LIFETIME) == [FIRST]


def test_silence_must_have_lasted_and_be_recent(history):
    history.contacted(FIRST, Outcome.SILENT, 0)
    assert history.silent(FOUND, SILENT_AFTER) == []
    history.contacted(FIRST, Outcome.SILENT, SILENT_AFTER)
    assert history.silent(FOUND, SILENT_AFTER) == [FIRST]
    assert history.silent(FOUND, SILENT_AFTER + SILENCE_LIFETIME + 1) == []


@pytest.mark.parametrize("outcome", [Outcome.JOINED, Outcome.REJECTED])
def test_any_response_ends_a_silence(history, outcome):
    for step, result in enumerate([Outcome.SILENT, outcome, outcome, Outcome.SILENT]):
        history.contacted(FIRST, result, step * SILENT_AFTER)
        assert history.silent(FOUND, step * SILENT_AFTER) == []


def test_address_that_returns_to_dns_has_no_history(history):
    history.contacted(FIRST, Outcome.JOINED, 0)
    seeds = Seeds()
    seeds.remember(["gossip"])
    seeds.resolved({"gossip": (FIRST,)})
    history.prune(seeds)
    assert history.to_contact([FIRST], (), 0) == []
    seeds.resolved({"gossip": ()})
    history.prune(seeds)
    assert history.to_contact([FIRST], (), 0) == [FIRST]


def test_last_error_lasts_until_a_contact_succeeds():
    history = ContactHistory()
    assert history.last_error(FIRST) == f"{FIRST} has not responded yet"
    history.contacted(FIRST, Outcome.REJECTED, 0, "refused")
    assert history.last_error(FIRST) == "refused"
    history.contacted(FIRST, Outcome.JOINED, 1)
    assert history.last_error(FIRST) == ""
