"""Tests for reconnecting: which members and seeds are contacted, how often, and when that stops."""

from random import Random

import pytest

from gossip.errors import LocalProtocolError
from gossip.serf.config import SerfConfig
from gossip.serf.effects import ContactSeed, JoinEnded, ResolveSeeds
from gossip.serf.join import JOIN, NO_ATTEMPT
from gossip.serf.lost_members import MAX_LOST
from gossip.serf.node import LocalMember, SerfNode
from gossip.serf.rejoin import AGAIN, FOLLOW_UP_DELAY, MAX_FOLLOW_UPS, REJOIN
from gossip.serf.saved_state import KnownPeer, SavedState
from gossip.serf.seeds import RECHECK_PERIOD
from gossip.swim.config import SwimConfig
from gossip.swim.effects import OpenPushPull
from gossip.wire.messages import MemberState
from tests.unit.serf.harness import ME, PORT, Rig, address_of, host, past, rig_of, state
from tests.unit.swim.harness import row

DEAD = MemberState.DEAD


class FixedRandom(Random):
    """A random generator that always returns the same number."""

    def __init__(self, value):
        super().__init__(1)
        self.value = value

    def random(self):
        return self.value


def tried(rig):
    return [effect.node for effect in rig.emitted(OpenPushPull)]


def seed_lookups(rig):
    """Return the seeds that the node asked to resolve, with one tuple per round."""
    return [effect.seeds for effect in rig.emitted(ResolveSeeds)]


def resolve_all(rig, addresses=None):
    """Complete every pending seed lookup with the given addresses."""
    for effect in rig.emitted(ResolveSeeds):
        rig.node.seeds_resolved(effect.attempt, addresses or {}, (), rig.now)


def rig_with_fixed_random(value, failed, others):
    rng_stub = FixedRandom(0.5)
    rig = Rig(members=[f"n{number}" for number in range(failed + others)], rng=rng_stub)
    rig.quiet()
    for number in range(failed):
        rig.fail(f"n{number}")
    rig.forget()
    rng_stub.value = value
    return rig


def peers(first, end=0):
    """Return saved peers numbered like `range(first)`, or like `range(first, end)` if `end` is given."""
    numbers = range(first, end) if end else range(first)
    return tuple(KnownPeer(f"n{number}", address_of(f"n{number}")) for number in numbers)


def restarted_rig(*, seed=1, **saved):
    """Return a rig whose node has restarted from the state in `saved`."""
    rig = Rig()
    rig.node = SerfNode(
        SerfConfig(),
        LocalMember(ME, host(ME), PORT),
        rng=Random(seed),
        now=rig.now,
        saved=SavedState(**saved),
    )
    rig.quiet()
    return rig


# --- failed members ---------------------------------------------------------------------------------------


def test_nothing_is_scheduled_or_sent_while_all_members_are_alive():
    rig = rig_of("n1", "n2")
    rig.node.remember_seeds(["seed"])
    rig.advance(3600.0)
    assert tried(rig) == seed_lookups(rig) == []
    assert REJOIN not in rig.node.swim.deadlines


def test_rounds_stop_after_a_leave_if_no_seed_is_missing():
    rig = rig_of("n1")
    rig.leave("n1")
    rig.advance(60.0)
    assert tried(rig) == []
    assert REJOIN not in rig.node.swim.deadlines


@pytest.mark.parametrize(("failed", "others"), [(1, 1), (1, 9), (5, 5)])
@pytest.mark.rounds
def test_reconnect_rate_matches_serf(failed, others):
    """As in Serf, a member makes an attempt with probability failed / alive per `reconnect_interval`."""
    hours = 10
    attempts = []
    for seed in range(4):
        rig = Rig(
            SerfConfig(reconnect_timeout=1e6), members=[f"n{n}" for n in range(failed + others)], seed=seed
        )
        rig.quiet()
        for number in range(failed):
            rig.fail(f"n{number}")
        rig.forget()
        rig.advance(hours * 3600.0)
        attempts.append(len(tried(rig)))
    expected = hours * 120 * failed / (others + 1)
    assert 0.75 * expected < sum(attempts) / len(attempts) < 1.25 * expected


def test_node_without_peers_contacts_three_failed_members_within_two_seconds():
    rig = rig_with_fixed_random(0.5, failed=5, others=0)
    rig.advance(2.0)
    assert len(tried(rig)) == 3


def test_backoff_doubles_up_to_the_rejoin_interval():
    rig = rig_with_fixed_random(0.5, failed=1, others=0)
    start, times = rig.now, []
    while len(times) < 6:
        rig.advance(0.25)
        if tried(rig):
            times.append(rig.now - start)
            rig.forget()
    pauses = [later - earlier for earlier, later in zip([0.0, *times], times, strict=False)]
    assert pauses == pytest.approx([1.0, 2.0, 4.0, 5.0, 5.0, 5.0], abs=0.26)


def test_a_reconnect_does_not_ignore_the_events_of_the_other_side():
    rig = rig_with_fixed_random(0.0, failed=1, others=1)
    rig.advance(5.0)
    assert rig.emitted(OpenPushPull)[0] == OpenPushPull(address_of("n0"), "n0", join=False)
    rig.merge(state(1, event_ltime=30, events=[past(20, "missed")]), initiated=True)
    assert rig.events() == ["missed"]


def test_node_without_peers_reconnects_with_a_join():
    rig = rig_of("n1")
    rig.fail("n1")
    rig.advance(5.0)
    assert rig.emitted(OpenPushPull)[0] == OpenPushPull(address_of("n1"), "n1", join=True)


def test_second_failure_does_not_delay_the_first_attempt():
    rig = rig_of("n1", "n2")
    rig.fail("n1")
    when = rig.node.swim.deadlines.when(REJOIN)
    rig.advance(0.4)
    rig.fail("n2")
    assert rig.node.swim.deadlines.when(REJOIN) <= when


def test_leaving_node_does_not_reconnect():
    rig = rig_of("n1")
    rig.node.remember_seeds(["seed"])
    rig.fail("n1")
    rig.node.begin_leave(rig.now)
    rig.advance(60.0)
    assert tried(rig) == seed_lookups(rig) == []


# --- lost members -----------------------------------------------------------------------------------------


def test_failed_member_is_still_tried_after_it_is_reaped():
    rig = Rig(SerfConfig(reconnect_timeout=60.0, reap_interval=5.0), members=["n1"])
    rig.quiet()
    rig.fail("n1")
    rig.advance(70.0)
    assert rig.node.member("n1") is None
    rig.forget()
    rig.advance(30.0)
    assert "n1" in tried(rig)


def test_left_or_pruned_member_is_not_tried():
    rig = Rig(SerfConfig(tombstone_timeout=60.0, reap_interval=5.0), members=["n1", "n2"])
    rig.quiet()
    rig.leave("n1")
    rig.fail("n2")
    rig.node.force_leave("n2", prune=True, now=rig.now)
    rig.advance(70.0)
    rig.forget()
    rig.advance(300.0)
    assert tried(rig) == []


def test_saved_peers_are_tried_until_they_are_alive():
    rig = restarted_rig(peers=peers(2))
    rig.advance(2.0)
    assert set(tried(rig)) == {"n0", "n1"}
    rig.meet("n0", "n1")
    rig.advance(60.0)
    assert tried(rig) == []
    assert REJOIN not in rig.node.swim.deadlines


def test_saved_alive_peers_are_tried_before_saved_failed_peers():
    rig = restarted_rig(peers=peers(3), failed=peers(3, 9))
    rig.advance(2.0)
    assert set(tried(rig)) == {"n0", "n1", "n2"}


def test_node_without_peers_tries_members_round_robin():
    rig = restarted_rig(peers=peers(12))
    rig.advance(30.0)
    asked = tried(rig)
    assert len(asked) > 12
    assert set(asked[:12]) == {f"n{number}" for number in range(12)}
    assert asked[12:] == asked[: len(asked) - 12]


def test_nodes_that_restart_together_try_different_members_first():
    first = set()
    for seed in range(20):
        rig = restarted_rig(peers=peers(12), seed=seed)
        rig.advance(2.0)
        first.add(tried(rig)[0])
    assert len(first) > 5


def test_node_that_moved_does_not_try_its_own_old_address():
    rig = restarted_rig(peers=(KnownPeer(ME, address_of("elsewhere")), *peers(1)))
    rig.advance(60.0)
    assert set(tried(rig)) == {"n0"}


@pytest.mark.parametrize("failed", [0, 1])
def test_saved_peers_beyond_the_limit_are_dropped(failed):
    alive = peers(MAX_LOST)
    rig = restarted_rig(peers=alive, failed=peers(MAX_LOST, MAX_LOST + failed))
    assert set(rig.node.saved_state().failed) == set(alive)


def test_member_that_left_while_this_node_was_down_is_not_tried():
    rig = restarted_rig(peers=peers(2))
    rig.meet("n0")
    rig.merge(state(9, {"n1": 7}, left=["n1"]), row("n1", state=MemberState.LEFT), initiated=True)
    rig.forget()
    rig.advance(60.0)
    assert tried(rig) == []
    assert REJOIN not in rig.node.swim.deadlines


# --- the follow-up push/pull --------------------------------------------------------------------------------


def test_push_pull_that_shows_a_failed_member_alive_triggers_a_follow_up():
    rig = rig_of("n1", "n2", "n3")
    rig.fail("n1")
    rig.fail("n2")
    rig.forget()
    rig.merge(None, row("n1"), row(ME, state=DEAD), initiated=True)
    rig.node.swim.deadlines.cancel(REJOIN)
    rig.advance(FOLLOW_UP_DELAY / 2)
    rig.merge(None, row("n2"), initiated=True)  # one follow-up is enough
    rig.advance(FOLLOW_UP_DELAY / 2)
    assert rig.emitted(OpenPushPull) == [OpenPushPull(address_of("n1"), "n1", join=False)]


def test_push_pull_that_shows_no_failed_member_alive_triggers_no_follow_up():
    rig = rig_of("n1", "n2", "n3", "n4")
    rig.fail("n1")
    rig.forget()
    rig.merge(None, row("n2"), row("n1", state=DEAD), initiated=True)
    assert AGAIN not in rig.node.swim.deadlines


def test_number_of_follow_up_push_pulls_is_limited():
    rig = rig_of(*(f"n{number}" for number in range(1, 9)))
    rig.fail("n1")
    for _ in range(MAX_FOLLOW_UPS):
        rig.merge(None, row("n1"), initiated=True)
        assert AGAIN in rig.node.swim.deadlines
        rig.advance(FOLLOW_UP_DELAY)
    rig.merge(None, row("n1"), initiated=True)
    assert AGAIN not in rig.node.swim.deadlines


def test_each_failure_allows_new_follow_up_push_pulls():
    rig = rig_of(*(f"n{number}" for number in range(1, 9)))
    rig.fail("n1")
    for _ in range(MAX_FOLLOW_UPS):
        rig.merge(None, row("n1"), initiated=True)
        rig.advance(FOLLOW_UP_DELAY)
    rig.fail("n2")
    rig.merge(None, row("n2"), initiated=True)
    assert AGAIN in rig.node.swim.deadlines


# --- seeds ------------------------------------------------------------------------------------------------


def test_seeds_are_resolved_again_when_a_member_leaves():
    rig = rig_of("n1", "n2")
    rig.node.remember_seeds(["seed"])
    rig.leave("n1")
    rig.advance(2.0)
    assert seed_lookups(rig) == [("seed",)]


def test_seed_at_a_live_members_address_is_not_contacted_and_lookups_stop():
    rig = rig_of("n1", "n2")
    rig.node.remember_seeds(["seed"])
    rig.leave("n1")
    for _ in range(int(RECHECK_PERIOD) + 20):
        rig.advance(1.0)
        resolve_all(rig, {"seed": (address_of("n2"),)})
        assert rig.emitted(ContactSeed) == []
        rig.forget()
    rig.advance(300.0)
    assert seed_lookups(rig) == []


def test_seed_that_responded_while_leaving_is_still_retried():
    rig = rig_of("seed", "n2")
    rig.node.remember_seeds(["seed"])
    rig.leave("seed")
    for _ in range(300):
        rig.advance(1.0)
        for effect in rig.emitted(ResolveSeeds):
            rig.node.seeds_resolved(effect.attempt, {"seed": (address_of("seed"),)}, (), rig.now)
            error = "" if rig.now < 1003.0 else "refused"
            rig.node.contact_ended(effect.attempt, address_of("seed"), error, met_others=True, now=rig.now)
        rig.forget()
    rig.advance(20.0)
    assert seed_lookups(rig) == [("seed",)]


def test_node_with_peers_sends_no_join_intent_after_reaching_a_seed():
    rig = rig_of("n1", "n2")
    rig.node.remember_seeds(["seed"])
    rig.leave("n1")
    rig.advance(2.0)
    (attempt,) = [effect.attempt for effect in rig.emitted(ResolveSeeds)]
    rig.quiet()
    rig.node.seeds_resolved(attempt, {"seed": (address_of("n2"),)}, (), rig.now)
    rig.node.contact_ended(attempt, address_of("n2"), "", met_others=True, now=rig.now)
    assert rig.node.stats()["intent_queue"] == "0"


def test_node_without_peers_sends_a_join_intent_after_reaching_a_seed():
    rig = rig_of()
    rig.node.remember_seeds(["seed"])
    rig.meet("n1")
    rig.leave("n1")
    rig.advance(2.0)
    (attempt,) = [effect.attempt for effect in rig.emitted(ResolveSeeds)]
    rig.quiet()
    rig.node.seeds_resolved(attempt, {"seed": (address_of("n1"),)}, (), rig.now)
    rig.node.contact_ended(attempt, address_of("n1"), "", met_others=True, now=rig.now)
    assert rig.node.stats()["intent_queue"] == "1"


def test_successful_rejoin_ends_the_retry_join():
    rig = rig_of()
    rig.node.keep_joining(["seed"], now=rig.now, interval=30.0)
    resolve_all(rig)  # the retry-join found no member and waits for its interval
    rig.meet("n1")
    rig.leave("n1")
    rig.forget()
    rig.advance(2.0)
    (attempt,) = [effect.attempt for effect in rig.emitted(ResolveSeeds)]
    rig.node.seeds_resolved(attempt, {"seed": (address_of("n1"),)}, (), rig.now)
    rig.node.contact_ended(attempt, address_of("n1"), "", met_others=True, now=rig.now)
    (ended,) = rig.emitted(JoinEnded)
    assert (ended.is_retry, ended.others, ended.retry_in, ended.gave_up) == (True, 1, 0.0, False)
    assert JOIN not in rig.node._deadlines


def test_node_without_peers_tries_its_seeds_indefinitely():
    rig = rig_of()
    rig.node.remember_seeds(["seed"])
    rig.meet("n1")
    rig.leave("n1")
    for _ in range(60):
        rig.advance(60.0)
        assert seed_lookups(rig)
        resolve_all(rig)
        rig.forget()


def test_seed_lookup_is_not_repeated_while_one_is_pending():
    rig = rig_of("n1")
    rig.node.remember_seeds(["seed"])
    rig.leave("n1")
    rig.advance(300.0)
    assert seed_lookups(rig) == [("seed",)]


@pytest.mark.parametrize(("others", "most"), [(2, 16), (29, 4)])
def test_seed_contact_rate_does_not_grow_with_the_cluster_size(others, most):
    """There are at most 24 rounds a minute, and about three members contact the seeds in each round."""
    rig = rig_of(*(f"n{number}" for number in range(others + 1)))
    rig.node.remember_seeds(["seed"])
    rig.leave("n0")
    rounds, minutes = 0, 20
    for _ in range(minutes * 60):
        rig.advance(1.0)
        rounds += len(seed_lookups(rig))
        resolve_all(rig)
        rig.forget()
    assert 0.5 < rounds / minutes <= most


@pytest.mark.parametrize(("error", "is_reconnecting"), [("", True), ("refused", False)])
def test_partly_successful_join_starts_rounds_for_the_remaining_seeds(error, is_reconnecting):
    rig = rig_of()
    attempt = rig.node.join(["here", "gone"])
    rig.node.seeds_resolved(attempt, {"here": (address_of("n1"),)}, ("no such host",), rig.now)
    rig.node.contact_ended(attempt, address_of("n1"), error, met_others=not error, now=rig.now)
    assert (REJOIN in rig.node.swim.deadlines) is is_reconnecting


def test_seeds_of_a_failed_join_are_not_remembered():
    rig = rig_of("n1")
    attempt = rig.node.join(["typo"])
    rig.node.seeds_resolved(attempt, {}, ("no such host",), rig.now)
    rig.forget()
    rig.leave("n1")
    rig.advance(60.0)
    assert seed_lookups(rig) == []


def test_restarted_node_with_peers_always_tries_its_lost_members():
    rig = restarted_rig(peers=peers(3))
    rig.meet("n1")
    rig.forget()
    rig.advance(2.0)
    assert {(each.node in ("n0", "n2"), each.join) for each in rig.emitted(OpenPushPull)} == {(True, False)}


# --- name checks ------------------------------------------------------------------------------------------

CHECKING = SerfConfig(swim=SwimConfig(check_names=True))


@pytest.mark.parametrize(("config", "names"), [(CHECKING, ("n1",)), (SerfConfig(), ())])
def test_reconnect_is_meant_for_the_failed_member(config, names):
    rig = Rig(config, members=["n1"])
    rig.fail("n1")
    rig.advance(5.0)
    assert {rig.node.expected_names(effect) for effect in rig.emitted(OpenPushPull)} == {names}


def test_push_pull_with_an_unknown_peer_expects_no_name():
    to = address_of("n1")
    assert Rig(CHECKING).node.expected_names(OpenPushPull(to, str(to), join=True)) == ()


@pytest.mark.parametrize(("seed", "names"), [("n1", {"n1"}), ("proxy", {ME, "n1", "n2"})])
def test_one_off_seed_is_contacted_again_only_for_the_members_that_may_have_responded(seed, names):
    rig = Rig(CHECKING, members=["n1", "n2"])
    to = address_of(seed)
    for _ in range(2):  # a new command may reach any agent
        rig.forget()
        attempt = rig.node.join(["seed"])
        resolve_all(rig, {"seed": (to,)})
        assert [*map(rig.node.expected_names, rig.emitted(ContactSeed))] == [()]
        rig.node.contact_ended(attempt, to, "", met_others=True, now=rig.now)
    rig.forget()
    rig.leave("n2")
    rig.advance(2.0)
    resolve_all(rig, {"seed": (address_of("other-site"),)})
    (contact,) = rig.emitted(ContactSeed)
    assert set(rig.node.expected_names(contact)) == names


def test_cached_seeds_are_used_only_until_the_first_peer():
    rig = Rig(CHECKING)
    rig.node.keep_joining(["cached"], now=rig.now, interval=1.0)
    rig.node.remember_seeds(["cached"], "cached", ["n1"])
    assert seed_lookups(rig) == [("cached",)]
    resolve_all(rig)
    rig.meet("n2")
    rig.leave("n2")
    rig.forget()
    rig.advance(60.0)
    assert seed_lookups(rig) == []


def test_lookup_without_an_attempt_updates_the_seed():
    rig = Rig(CHECKING)
    rig.node.remember_seeds(["seed"])
    rig.node.seeds_resolved(NO_ATTEMPT, {"seed": (address_of("n1"),)}, (), rig.now)
    assert rig.node.seeds.addresses("seed") == (address_of("n1"),)
    assert rig.emitted(ContactSeed) == []


def test_unknown_kind_of_seed_is_rejected():
    with pytest.raises(LocalProtocolError, match="unknown kind of seed 'typo'"):
        Rig().node.remember_seeds(["seed"], "typo")
