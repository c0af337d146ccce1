"""Which seeds an agent checks, which addresses it contacts, and which it reports as silent."""

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.agent.node.seed_table import (
    CHECK_INTERVAL,
    CHECKS_PER_ROUND,
    CONTACTS_PER_CHECK,
    RESPONSE_LIFETIME,
    SILENCE_LIFETIME,
    SILENT_AFTER,
    Outcome,
    SeedTable,
    next_wait,
)
from gossip.serf.seeds import MAX_SEEDS
from gossip.wire.address import Address

FOUND = [Address(f"10.0.0.{number}", 7946) for number in range(1, 10)]
FIRST = FOUND[0]


@pytest.fixture
def table():
    table = SeedTable()
    table.remember(["gossip"])
    table.resolved("gossip", FOUND)
    return table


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


def test_ip_addresses_are_checked_only_without_peers(table):
    table.remember(["10.0.0.1", "lb/[fd00::1]:7946"])
    assert table.to_check(is_alone=False) == ["gossip"]
    assert table.to_check(is_alone=True) == table.seeds


def test_first_seeds_stay_at_the_limit(table):
    table.remember(f"seed-{number}" for number in range(MAX_SEEDS))
    table.resolved("typo", FOUND)
    assert len(table.seeds) == MAX_SEEDS
    assert table.seeds[0] == "gossip"


def test_addresses_of_live_members_are_not_contacted(table):
    assert table.to_contact(FOUND, FOUND[1:], 0) == [FIRST]


def test_dead_addresses_do_not_keep_the_others_waiting(table):
    tried = []
    for now in range(len(FOUND) // CONTACTS_PER_CHECK):
        for address in table.to_contact(FOUND, (), now):
            table.contacted(address, Outcome.SILENT, now)
            tried.append(address)
    assert tried == FOUND


def test_virtual_address_is_contacted_again_after_a_while(table):
    table.contacted(FIRST, Outcome.JOINED, 0)
    assert table.to_contact([FIRST], (), RESPONSE_LIFETIME - 1) == []
    assert table.to_contact([FIRST], (), RESPONSE_LIFETIME) == [FIRST]


def test_silence_must_have_lasted_and_be_recent(table):
    table.contacted(FIRST, Outcome.SILENT, 0)
    assert table.silent("gossip", SILENT_AFTER) == []
    table.contacted(FIRST, Outcome.SILENT, SILENT_AFTER)
    assert table.silent("gossip", SILENT_AFTER) == [FIRST]
    assert table.silent("gossip", SILENT_AFTER + SILENCE_LIFETIME + 1) == []


@pytest.mark.parametrize("outcome", [Outcome.JOINED, Outcome.REJECTED])
def test_any_response_ends_a_silence(table, outcome):
    for step, result in enumerate([Outcome.SILENT, outcome, outcome, Outcome.SILENT]):
        table.contacted(FIRST, result, step * SILENT_AFTER)
        assert table.silent("gossip", step * SILENT_AFTER) == []


def test_address_that_returns_to_dns_has_no_history(table):
    table.contacted(FIRST, Outcome.JOINED, 0)
    table.resolved("gossip", ())
    assert table.to_contact([FIRST], (), 0) == [FIRST]
