"""When a load balancer pings after a silence, and when it starts a push/pull."""

from itertools import pairwise

import pytest

from gossip.swim.catch_up import CATCH_UP
from gossip.swim.config import SwimConfig
from gossip.swim.effects import OpenPushPull
from gossip.wire.messages import Ack, MemberState, Ping
from tests.unit.swim.harness import BALANCER, Rig, address_of, alive, row


def balancer(*members, **config):
    """Return a load balancer that sends nothing but the pings of the catch-up, and has just heard a peer."""
    rig = Rig(SwimConfig(catch_up=True, **config), members=members or ["n1"])
    rig.stop_probing()
    rig.stop_anti_entropy()
    rig.node.announce(BALANCER, rig.now, 0)
    rig.drain_queue()
    rig.clear_records()
    return rig


def pings(rig):
    return [ping for ping, _ in rig.sent(Ping)]


def ack_last_ping(rig):
    """Ack from an address that is not the peer's, as a host with several addresses may."""
    rig.ack(pings(rig)[-1])


def run_with_acks(rig, seconds):
    for _ in range(round(seconds / 0.01)):
        before = len(pings(rig))
        rig.advance(0.01)
        if len(pings(rig)) > before:
            ack_last_ping(rig)


def merge(rig, *rows):
    rig.merge(*rows)
    rig.node.catch_up.receive_rows(rows)


def outage(rig, seconds=0.55):
    rig.advance(seconds)
    ack_last_ping(rig)


def push_pulls(rig):
    return len(rig.emitted(OpenPushPull))


def test_other_members_send_nothing():
    rig = Rig(SwimConfig(catch_up=True), members=["n1"])
    assert CATCH_UP not in rig.node.deadlines


@pytest.mark.parametrize(
    "stop", [lambda rig: rig.node.announce(b"", rig.now, 0), lambda rig: rig.node.leave(rig.now, 0)]
)
def test_pings_end_with_the_role_and_with_a_leave(stop):
    rig = balancer()
    stop(rig)
    rig.advance(5)
    assert pings(rig) == []


def test_another_tag_change_does_not_hide_an_outage():
    rig = balancer()
    rig.advance(0.35)
    rig.node.announce(BALANCER, rig.now, 0)
    outage(rig, 0.2)
    assert push_pulls(rig) == 1


def test_ack_for_an_unknown_ping_does_not_hide_an_outage():
    rig = balancer()
    rig.advance(0.35)
    rig.receive(Ack(pings(rig)[-1].seq + 1000))
    outage(rig, 0.2)
    assert push_pulls(rig) == 1


def test_outage_that_ends_with_gossip_still_leads_to_a_push_pull():
    rig = balancer()
    rig.advance(0.55)
    rig.receive(alive("n1"), source=address_of("n1"))
    run_with_acks(rig, 0.2)
    assert push_pulls(rig) == 1


def test_no_ping_is_sent_while_peers_are_heard():
    rig = balancer()
    for _ in range(20):
        rig.advance(0.29)
        rig.receive(alive("n1"), source=address_of("n1"))
    assert pings(rig) == []


def test_idle_cluster_costs_three_pings_a_second_and_no_push_pull():
    rig = balancer()
    run_with_acks(rig, 10)
    assert (len(pings(rig)), push_pulls(rig)) == (pytest.approx(33, abs=1), 0)


@pytest.mark.parametrize("probe_interval", [1.0, 5.0])
@pytest.mark.parametrize(
    ("silence", "expected"), [(0.44, []), (0.51, [OpenPushPull(address_of("n1"), "n1", False)])]
)
def test_half_a_probe_interval_of_silence_is_an_outage(probe_interval, silence, expected):
    rig = balancer(probe_interval=probe_interval)
    outage(rig, silence * probe_interval)
    assert rig.emitted(OpenPushPull) == expected


def test_time_without_peers_is_not_an_outage():
    rig = balancer()
    rig.declare_dead("n1")
    rig.advance(10)
    assert pings(rig) == []
    rig.receive(alive("n2"))
    run_with_acks(rig, 2)
    assert (len(pings(rig)) > 0, push_pulls(rig)) == (True, 0)


@pytest.mark.parametrize("probe_interval", [1.0, 5.0])
def test_pings_slow_down_to_one_in_a_probe_interval(probe_interval):
    rig, times = balancer(probe_interval=probe_interval), []
    while rig.now < 1000 + 30 * probe_interval:
        if rig.fire() == CATCH_UP:
            times.append(rig.now)
    gaps = [(later - earlier) / probe_interval for earlier, later in pairwise(times)]
    assert (gaps[0], gaps[-1], max(gaps)) == pytest.approx((0.1, 1.0, 1.0))


@pytest.mark.parametrize(("age", "expected"), [(8, 1), (9, 0)])
def test_ack_counts_for_the_last_eight_pings(age, expected):
    rig = balancer()
    rig.advance(5)
    rig.receive(Ack(pings(rig)[-age].seq))
    assert push_pulls(rig) == expected


def test_ack_of_a_forgotten_member_starts_nothing():
    rig = balancer()
    rig.advance(1)
    rig.node.table.drop(rig.member("n1"))
    ack_last_ping(rig)
    assert push_pulls(rig) == 0


def test_another_load_balancer_is_the_last_resort():
    rig = balancer("n1", "n2")
    rig.receive(alive("n1", 2, meta=BALANCER))
    rig.advance(3)
    assert {ping.node for ping in pings(rig)} == {"n2"}
    rig.declare_dead("n2")
    rig.advance(3)
    assert pings(rig)[-1].node == "n1"


def test_unfinished_push_pull_is_repeated_twice_a_second_apart():
    rig = balancer()
    outage(rig)
    run_with_acks(rig, 0.95)
    assert push_pulls(rig) == 1
    run_with_acks(rig, 0.45)
    assert push_pulls(rig) == 2
    run_with_acks(rig, 20)
    assert push_pulls(rig) == 3


def test_finished_push_pull_is_not_repeated():
    rig = balancer()
    outage(rig)
    merge(rig, row("n1"))
    run_with_acks(rig, 5)
    assert (push_pulls(rig), rig.node.detector.probes) == (1, 0)


def test_push_pull_from_before_the_outage_does_not_count():
    rig = balancer()
    outage(rig)
    rig.advance(0.9)
    merge(rig, row("n1"))
    ack_last_ping(rig)
    assert push_pulls(rig) == 2


def test_flapping_network_gets_eight_push_pulls_and_then_one_in_five_seconds():
    rig = balancer()
    for _ in range(100):
        outage(rig, 0.6)
    assert push_pulls(rig) == 8 + 11


def test_members_that_the_peer_does_not_list_as_alive_are_probed():
    rig = balancer("n1", "n2", "n3", "n4", "n5")
    outage(rig)
    merge(rig, row("n1"), row("n2", state=MemberState.DEAD), row("n3", state=MemberState.LEFT))
    merge(rig, row("n4"))  # a second chunk
    rig.advance(0.2)
    assert {probe.target.name for probe in rig.node.detector.checks.values()} == {"n2", "n5"}


def test_at_most_eight_members_are_probed_once():
    rig = balancer(*(f"n{number}" for number in range(1, 30)))
    outage(rig)
    merge(rig, *(row(f"n{number}", state=MemberState.LEFT) for number in range(1, 10)))
    run_with_acks(rig, 2)
    assert rig.node.detector.probes == 8


def test_ack_saves_the_wake_up_for_a_second_ping():
    rig = balancer()
    rig.advance(0.31)
    ack_last_ping(rig)
    assert rig.node.deadlines.when(CATCH_UP) == pytest.approx(rig.now + 0.3)


def test_late_ack_does_not_restart_the_pings_of_a_former_load_balancer():
    rig = balancer()
    rig.advance(0.31)
    rig.node.announce(b"", rig.now, 0)
    rig.advance(0.2)
    ack_last_ping(rig)
    assert CATCH_UP not in rig.node.deadlines
