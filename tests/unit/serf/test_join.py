"""Tests for join attempts and retry-join. The tests play the driver's role and report each result."""

import pytest

from gossip.errors import LocalProtocolError
from gossip.serf import join as join_module
from gossip.serf.effects import ContactSeed, JoinEnded, ResolveSeeds
from gossip.serf.join import MAX_ATTEMPTS, MAX_CONTACTS, MAX_JOIN_ADDRESSES
from gossip.serf.seeds import RECHECK_PERIOD
from gossip.wire.address import Address
from gossip.wire.serf_messages import JoinIntent
from tests.unit.serf.harness import ME, address_of, rig_of

SEED = Address("192.0.2.7", 7946)


def addresses(count):
    return tuple(Address("192.0.2.9", 1 + number) for number in range(count))


def resolve(rig, attempt, *found_addresses, errors=()):
    rig.node.seeds_resolved(attempt, {"seed": found_addresses}, errors, rig.now)


def end_contact(rig, attempt, to=SEED, error="", met_others=True):
    rig.node.contact_ended(attempt, to, error, met_others=met_others, now=rig.now)


def contacted(rig):
    return [effect.to for effect in rig.emitted(ContactSeed)]


def test_join_resolves_its_seeds_before_contacting_them():
    rig = rig_of()
    attempt = rig.node.join(["seed", "other"])
    assert rig.emitted(ResolveSeeds) == [ResolveSeeds(attempt, ("seed", "other"))]
    assert contacted(rig) == []


def test_every_address_of_every_seed_is_contacted_once():
    rig = rig_of()
    attempt = rig.node.join(["a", "b"], replay=True)
    rig.node.seeds_resolved(attempt, {"a": (SEED, address_of("n1")), "b": (SEED,)}, (), rig.now)
    assert rig.emitted(ContactSeed) == [
        ContactSeed(attempt, SEED, replay=True),
        ContactSeed(attempt, address_of("n1"), replay=True),
    ]


def test_only_the_first_successful_contact_sends_a_join_intent():
    rig = rig_of("n1")
    attempt = rig.node.join(["seed"])
    resolve(rig, attempt, SEED, address_of("n1"))
    assert rig.queued() == []
    end_contact(rig, attempt)
    end_contact(rig, attempt, address_of("n1"))
    assert rig.queued() == [JoinIntent(1, ME)]


def test_a_join_ends_when_all_addresses_have_answered_or_failed():
    rig = rig_of()
    attempt = rig.node.join(["seed", "gone"])
    resolve(rig, attempt, SEED, address_of("n1"), errors=("no such host",))
    end_contact(rig, attempt, address_of("n1"), error="refused")
    assert rig.emitted(JoinEnded) == []
    end_contact(rig, attempt, met_others=False)
    assert rig.emitted(JoinEnded) == [JoinEnded(attempt, 1, ("no such host", "refused"), 0)]


def test_join_without_any_address_ends_immediately():
    rig = rig_of()
    attempt = rig.node.join(["seed"])
    rig.node.seeds_resolved(attempt, {}, ("no such host",), rig.now)
    assert rig.emitted(JoinEnded) == [JoinEnded(attempt, 0, ("no such host",), 0)]


def test_errors_are_in_the_order_of_the_addresses():
    rig = rig_of()
    attempt = rig.node.join(["seed"])
    resolve(rig, attempt, SEED, address_of("n1"))
    end_contact(rig, attempt, address_of("n1"), error="second")
    end_contact(rig, attempt, SEED, error="first")
    assert rig.emitted(JoinEnded)[0].errors == ("first", "second")


def test_concurrent_contacts_are_limited():
    rig = rig_of()
    attempt = rig.node.join(["seed"])
    found = addresses(MAX_CONTACTS + 1)
    resolve(rig, attempt, *found)
    assert contacted(rig) == list(found[:MAX_CONTACTS])
    end_contact(rig, attempt, found[0], error="refused")
    assert contacted(rig) == list(found)


@pytest.mark.parametrize("extra", [0, 1])
def test_the_addresses_of_one_join_are_bounded(extra):
    rig = rig_of()
    attempt = rig.node.join(["seed"])
    resolve(rig, attempt, *addresses(MAX_JOIN_ADDRESSES + extra))
    for number in range(MAX_JOIN_ADDRESSES):
        end_contact(rig, attempt, addresses(MAX_JOIN_ADDRESSES)[number])
    (ended,) = rig.emitted(JoinEnded)
    assert ended.contacted == MAX_JOIN_ADDRESSES
    assert len(ended.errors) == extra


def test_join_over_the_concurrency_limit_is_rejected(monkeypatch):
    monkeypatch.setattr(join_module, "MAX_ATTEMPTS", 2)
    assert MAX_ATTEMPTS > 2
    rig = rig_of()
    first = rig.node.join(["seed"])
    rig.node.join(["seed"])
    with pytest.raises(LocalProtocolError, match="cannot join: 2 joins are already in progress"):
        rig.node.join(["seed"])
    rig.node.seeds_resolved(first, {}, (), rig.now)
    rig.node.join(["seed"])


def test_results_for_an_unknown_attempt_are_ignored():
    rig = rig_of()
    resolve(rig, 7, SEED)
    end_contact(rig, 7)
    assert contacted(rig) == rig.emitted(JoinEnded) == []


def test_a_join_that_ends_during_a_leave_is_not_announced():
    rig = rig_of("n1")
    attempt = rig.node.join(["seed"])
    resolve(rig, attempt, SEED)
    rig.node.begin_leave(rig.now)
    end_contact(rig, attempt)
    assert not any(isinstance(message, JoinIntent) for message in rig.queued())


# --- retry-join -------------------------------------------------------------------------------------------


def retry(rig, **options):
    rig.node.keep_joining(["seed"], now=rig.now, **options)


def fail_all(rig, *, error="refused", met_others=False):
    """Complete all running attempts, by default with an error; return the resulting `JoinEnded` effects."""
    for effect in rig.emitted(ResolveSeeds):
        resolve(rig, effect.attempt, SEED)
        end_contact(rig, effect.attempt, error=error, met_others=met_others)
    ended = rig.emitted(JoinEnded)
    assert all(outcome.is_retry for outcome in ended)
    rig.forget()
    return ended


@pytest.mark.parametrize("error", ["refused", ""], ids=["nobody answers", "only this node answers"])
def test_retry_join_repeats_until_it_finds_another_member(error):
    rig = rig_of()
    retry(rig, interval=5.0)
    (ended,) = fail_all(rig, error=error)
    assert (ended.retry_in, ended.gave_up) == (5.0, False)
    rig.advance(4.9)
    assert fail_all(rig, error=error) == []
    rig.advance(0.2)
    (ended,) = fail_all(rig, error="", met_others=True)
    assert (ended.retry_in, ended.gave_up) == (0.0, False)
    rig.meet("n1")
    rig.advance(60.0)
    assert fail_all(rig) == []


def test_node_without_peers_contacts_seeds_between_retry_join_attempts():
    rig = rig_of()
    retry(rig, interval=600.0)
    fail_all(rig)
    contacted = []
    for _ in range(30):
        rig.advance(1.0)
        contacted += [effect.seeds for effect in rig.emitted(ResolveSeeds)]
        fail_all(rig)
    assert contacted[:3] == [("seed",)] * 3


@pytest.mark.parametrize("attempts", [1, 2])
def test_a_retry_join_gives_up_after_its_last_attempt(attempts):
    rig = rig_of()
    retry(rig, interval=0.01, max_attempts=attempts)
    outcomes = []
    for _ in range(3):
        outcomes += [ended.gave_up for ended in fail_all(rig)]
        rig.advance(0.02)
    assert outcomes == [False] * attempts + [True]
    rig.advance(0.05)
    assert fail_all(rig) == []


def test_a_retry_join_stops_when_the_node_leaves():
    rig = rig_of("n1")
    retry(rig, interval=5.0)
    fail_all(rig)
    rig.node.begin_leave(rig.now)
    rig.advance(10.0)
    assert rig.emitted(ResolveSeeds) == []


def test_new_node_retries_its_seed_within_half_a_second():
    rig = rig_of()
    retry(rig, interval=30.0)
    fail_all(rig)
    contacted = 0
    for _ in range(10):
        rig.advance(0.05)
        contacted += len(rig.emitted(ResolveSeeds))
        fail_all(rig)
    assert 1 <= contacted <= 5


def test_seed_that_reaches_only_itself_backs_off():
    rig = rig_of()
    retry(rig, interval=600.0)
    contacted = 0
    for _ in range(600):
        rig.advance(0.1)
        contacted += len(rig.emitted(ResolveSeeds))
        fail_all(rig, error="", met_others=False)
    assert contacted <= 20


def answer_lookups(rig, seconds):
    """Let the seed resolve and respond for `seconds`. Return the contacts that the node has made."""
    contacts = []
    for _ in range(int(seconds)):
        rig.forget()
        rig.advance(1.0)
        for lookup in rig.emitted(ResolveSeeds):
            resolve(rig, lookup.attempt, SEED)
            end_contact(rig, lookup.attempt)
        contacts += rig.emitted(ContactSeed)
    return contacts


def test_the_seed_of_a_join_is_contacted_for_a_while_after_each_failure():
    rig = rig_of("n1", "n2", "n3")
    attempt = rig.node.join(["seed"])
    resolve(rig, attempt, SEED)
    end_contact(rig, attempt)
    clocks = rig.node.clocks
    answer_lookups(rig, 2 * RECHECK_PERIOD)
    for name in ("n1", "n2"):
        assert answer_lookups(rig, RECHECK_PERIOD) == []
        rig.fail(name)
        assert {contact.replay for contact in answer_lookups(rig, 3 * RECHECK_PERIOD)} == {True}
    assert rig.node.clocks == clocks  # a node that still has peers sends no join intent
