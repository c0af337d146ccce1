"""New servers: when they are added, and how many are admitted."""

import math
from itertools import islice

import pytest

from gossip.serf.members import MemberStatus
from lb.policy.decision import Note, Topic
from lb.policy.plan import Registration
from lb.policy.tracked_server import MemberObservation
from tests.unit.lb.policy.harness import ALIVE, FAILED, LEAVING, LEFT, Balancer, changes, registration, seeded


def arrive(lb, *claims):
    lb.set.observe([MemberObservation(each.member, ALIVE, (each,)) for each in claims], lb.now)
    lb.poll()


def test_first_server_is_added_at_once():
    lb = Balancer()
    lb.observe("web-1", ALIVE)
    assert [(at, changes(d)) for at, d in lb.decisions] == [(lb.now, [("web-1", "arrived")])]
    assert lb.decisions[0][1].members == (registration("web-1"),)


def test_members_of_one_push_pull_are_added_together():
    lb = Balancer()
    arrive(lb, *(registration(f"web-{i}") for i in range(1, 6)))
    assert len(lb.swaps) == 1
    assert len(lb.servers) == 5


def test_later_servers_are_added_together_half_a_second_after_the_first():
    lb = Balancer()
    start = lb.now
    for member in ("web-1", "web-2", "web-3"):
        lb.observe(member, ALIVE)
        lb.advance(0.1)
    assert lb.state == "settling"
    lb.advance(10)
    assert [round(at - start, 3) for at, _ in lb.swaps] == [0.0, 0.5]


def test_steady_arrivals_change_the_configuration_twice_a_second():
    lb = Balancer()
    start = lb.now
    for i in range(20):
        lb.observe(f"web-{i}", ALIVE)
        lb.advance(0.1)
    assert [round(at - start, 3) for at, _ in lb.swaps] == [0.0, 0.5, 1.0, 1.5, 2.0]


@pytest.mark.parametrize(("seconds", "is_in"), [(0.4, False), (0.5, True)])
def test_new_server_is_added_at_once_half_a_second_after_the_last_change(seconds, is_in):
    lb = Balancer("web-1")
    lb.observe("web-2", ALIVE)
    lb.advance(seconds)
    lb.observe("web-3", ALIVE)
    assert ("web-3" in lb.servers) is is_in


def test_member_that_left_and_returns_is_added_at_once_even_the_fifth_time():
    lb = Balancer("web-1", "web-2")
    for _ in range(5):
        lb.observe("web-1", LEFT)
        lb.advance(2.0)
        assert lb.servers == ["web-2"]
        lb.observe("web-1", ALIVE)
        assert lb.servers == ["web-1", "web-2"]
        lb.advance(2.0)


def test_member_that_failed_and_returns_is_added_at_once():
    lb = Balancer("web-1", "web-2")
    lb.observe("web-1", FAILED)
    lb.advance(2.0)
    assert lb.servers == ["web-2"]
    lb.observe("web-1", ALIVE)
    assert lb.servers == ["web-1", "web-2"]


def test_new_address_or_weight_is_applied_in_one_change():
    lb = Balancer("web-1", "web-2")
    lb.answering = {("10.0.0.1", 9)}
    lb.observe("web-1", ALIVE, registration("web-1", 9))
    lb.observe("web-2", ALIVE, registration("web-2", weight=7))
    lb.advance(1.0)
    assert [changes(d) for _, d in lb.swaps] == [[("web-1", "changed")], [("web-2", "changed")]]
    assert lb.set.lines == (registration("web-1", 9), registration("web-2", weight=7))


def test_member_that_leaves_before_it_is_added_is_never_added():
    lb = Balancer("web-1")
    lb.observe("web-2", ALIVE)
    lb.observe("web-3", ALIVE)
    lb.observe("web-3", LEAVING)
    lb.advance(5.0)
    assert lb.changed == [["web-2"]]


def test_one_member_may_be_a_server_of_two_backends():
    lb = Balancer()
    lb.observe("web-1", ALIVE, registration("web-1"), registration("web-1", backend="api"))
    assert lb.set.lines == (registration("web-1", backend="api"), registration("web-1"))
    lb.observe("web-2", ALIVE)
    lb.observe("web-1", ALIVE, registration("web-1", backend="api"))
    lb.advance(5.0)
    assert lb.set.lines == (registration("web-1", backend="api"), registration("web-2"))


def test_members_that_are_not_alive_or_advertise_no_server_are_ignored():
    lb = Balancer()
    lb.observe("lb-1", ALIVE, None)
    for status in (LEAVING, LEFT, FAILED, MemberStatus.NONE):
        lb.observe(f"x-{status.value}", status, registration("x-1"))
    assert lb.set.next_deadline() == math.inf
    assert lb.decisions == []


def test_repeated_observation_causes_no_decision():
    lb = Balancer("web-1")
    lb.set.observe([MemberObservation("web-1", ALIVE, (registration("web-1"),))], lb.now)
    assert lb.set.next_deadline() == math.inf


def test_suspected_servers_are_reported_in_the_notes():
    lb = Balancer("web-1")
    lb.suspects = {"web-1", "db-1"}
    assert lb.notes == (Note("web-1", Topic.SUSPECT),)


# --- limits


def test_skipped_member_does_not_hide_the_members_after_it():
    lb = Balancer(max_members=1)
    lb.observe("web-1", ALIVE)
    batch = [
        MemberObservation("lb-1", ALIVE),
        MemberObservation("web-2", ALIVE, (registration("web-2"),)),
        MemberObservation("web-3", ALIVE, (registration("web-3"),)),
        MemberObservation("web-1", ALIVE, (registration("web-1", weight=7),)),
    ]
    lb.set.observe(batch, lb.now)
    lb.advance(5.0)
    assert lb.set.lines == (registration("web-1", weight=7),)
    assert lb.set.ignored == 2


def test_members_beyond_the_limit_are_counted_and_ignored():
    lb = Balancer(max_members=2)
    lb.observe("web-1", ALIVE)
    lb.observe("web-2", ALIVE)
    assert lb.set.ignored == 0
    lb.observe("web-3", ALIVE)
    lb.advance(5.0)
    assert (lb.servers, lb.set.ignored) == (["web-1", "web-2"], 1)


def test_default_member_limit_is_exactly_65536():
    lb = Balancer()
    sightings = (MemberObservation(f"web-{i}", ALIVE, (registration(f"web-{i}"),)) for i in range(1, 65_538))
    lb.set.observe(islice(sightings, 65_536), lb.now)
    assert lb.set.ignored == 0
    lb.set.observe(sightings, lb.now)
    assert lb.set.ignored == 1


def test_dead_members_do_not_count_towards_the_limit():
    lb = Balancer("web-1", max_members=2)
    lb.observe("web-2", ALIVE)
    lb.observe("web-2", LEFT)
    lb.advance(100.0)
    lb.observe("web-3", ALIVE)
    lb.advance(5.0)
    assert lb.servers == ["web-1", "web-3"]


def test_dead_restored_servers_free_their_slots_even_above_the_limit():
    lb = seeded("web-1", "web-2", "web-3", max_members=2)
    lb.observe("web-1", ALIVE)
    for member in ("web-2", "web-3"):
        lb.observe(member, LEFT)
    lb.advance(100.0)
    lb.observe("web-4", ALIVE)
    assert (lb.servers, lb.set.ignored) == (["web-1", "web-4"], 0)


# --- backend capacity


def test_new_servers_never_displace_a_configured_server_whatever_their_names():
    lb = Balancer("web-1", "web-2", max_servers=5)
    for i in range(10):
        lb.observe(f"a-{i + 100}", ALIVE)
        lb.advance(0.01)
    lb.advance(30.0)
    assert lb.servers == ["a-100", "a-101", "a-102", "web-1", "web-2"]
    assert dict(lb.set.full) == {"web": 7}
    assert Note("a-103", Topic.NO_ROOM) in lb.notes


def test_default_backend_capacity_is_1000_servers():
    lb = Balancer()
    arrive(lb, *(registration(f"web-{i}") for i in range(1, 1002)))
    lb.advance(30.0)
    assert (len(lb.servers), dict(lb.set.full)) == (1000, {"web": 1})


def test_longest_waiting_server_gets_the_freed_slot():
    lb = Balancer("web-1", "web-2", max_servers=2)
    lb.observe("web-9", ALIVE)
    lb.advance(1.0)
    lb.observe("web-3", ALIVE)
    lb.advance(5.0)
    lb.observe("web-1", LEFT)
    lb.advance(10.0)
    assert lb.servers == ["web-2", "web-9"]


def test_new_server_at_the_address_of_a_dead_server_needs_no_free_slot():
    lb = Balancer("web-1", "web-2", max_servers=2)
    lb.observe("web-1", FAILED)
    lb.observe("web-3", ALIVE, registration("web-3", 1))
    assert lb.servers == ["web-2", "web-3"]


def test_server_that_moves_keeps_its_slot():
    lb = Balancer("web-1", "web-2", max_servers=2)
    lb.observe("web-3", ALIVE)
    lb.answering = {("10.0.0.1", 9)}
    lb.observe("web-1", ALIVE, registration("web-1", 9))
    lb.advance(5.0)
    assert lb.set.lines == (registration("web-1", 9), registration("web-2"))


def test_servers_that_advertise_a_held_address_take_no_slot():
    lb = Balancer("web-1", max_servers=3)
    for i in range(5):
        lb.observe(f"a-{i}", ALIVE, registration(f"a-{i}", 1))
    lb.observe("web-2", ALIVE)
    lb.advance(5.0)
    assert lb.servers == ["web-1", "web-2"]
    assert len(lb.notes) == 5


def test_servers_that_advertise_the_same_free_address_take_one_slot():
    lb = Balancer("web-1", max_servers=3)
    arrive(lb, *(registration(f"a-{i}", 7) for i in range(5)))
    lb.observe("web-2", ALIVE)
    lb.advance(5.0)
    assert lb.servers == ["a-0", "web-1", "web-2"]


def test_server_that_changes_its_backend_needs_a_slot_in_the_new_backend():
    lb = Balancer("web-1", max_servers=1)
    lb.observe("api-2", ALIVE, registration("api-2", backend="api"))
    lb.advance(5.0)
    lb.observe("api-2", ALIVE, registration("api-2"))
    lb.advance(5.0)
    assert dict(lb.set.full) == {"web": 1}
    lb.up = set()
    lb.observe("web-1", LEFT)
    lb.advance(1.0)
    assert lb.set.lines == (registration("api-2"),)


def test_consecutive_instances_of_one_agent_wait_a_tenth_of_a_second():
    lb = Balancer("web-1")
    start, claims = lb.now, []
    for port in (81, 82, 83):
        claims.append(Registration("web", "host", "10.0.0.2", port, 100, str(port)))
        lb.observe("host", ALIVE, *claims)
    lb.advance(1.0)
    assert [(round(at - start, 3), len(each.changes)) for at, each in lb.swaps] == [(0.0, 1), (0.1, 2)]
