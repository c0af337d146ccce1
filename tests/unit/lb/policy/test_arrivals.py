"""Servers that want to be in the file: when they enter, and how many find room."""

import math
from itertools import islice

import pytest

from gossip.serf.members import MemberStatus
from lb.policy.decision import Note, Topic
from lb.policy.plan import Registration
from lb.policy.tracked_server import MemberObservation
from tests.unit.lb.policy.harness import ALIVE, FAILED, LEAVING, LEFT, Balancer, changes, claim, seeded


def arrive(lb, *claims):
    lb.set.observe([MemberObservation(each.member, ALIVE, (each,)) for each in claims], lb.now)
    lb.poll()


def test_the_first_arrival_enters_at_once():
    lb = Balancer()
    lb.see("web-1", ALIVE)
    assert [(at, changes(d)) for at, d in lb.decisions] == [(lb.now, [("web-1", "arrived")])]
    assert lb.decisions[0][1].members == (claim("web-1"),)


def test_members_of_one_push_pull_enter_together():
    lb = Balancer()
    arrive(lb, *(claim(f"web-{i}") for i in range(1, 6)))
    assert len(lb.swaps) == 1
    assert len(lb.servers) == 5


def test_followers_enter_together_half_a_second_after_the_first():
    lb = Balancer()
    start = lb.now
    for member in ("web-1", "web-2", "web-3"):
        lb.see(member, ALIVE)
        lb.advance(0.1)
    assert lb.state == "settling"
    lb.advance(10)
    assert [round(at - start, 3) for at, _ in lb.swaps] == [0.0, 0.5]


def test_a_stream_of_arrivals_changes_the_file_twice_a_second():
    lb = Balancer()
    start = lb.now
    for i in range(20):
        lb.see(f"web-{i}", ALIVE)
        lb.advance(0.1)
    assert [round(at - start, 3) for at, _ in lb.swaps] == [0.0, 0.5, 1.0, 1.5, 2.0]


@pytest.mark.parametrize(("seconds", "is_in"), [(0.4, False), (0.5, True)])
def test_half_a_second_after_a_change_a_newcomer_enters_at_once_again(seconds, is_in):
    lb = Balancer("web-1")
    lb.see("web-2", ALIVE)
    lb.advance(seconds)
    lb.see("web-3", ALIVE)
    assert ("web-3" in lb.servers) is is_in


def test_who_left_and_comes_back_enters_at_once_the_fifth_time_too():
    lb = Balancer("web-1", "web-2")
    for _ in range(5):
        lb.see("web-1", LEFT)
        lb.advance(2.0)
        assert lb.servers == ["web-2"]
        lb.see("web-1", ALIVE)
        assert lb.servers == ["web-1", "web-2"]
        lb.advance(2.0)


def test_who_failed_and_comes_back_enters_at_once():
    lb = Balancer("web-1", "web-2")
    lb.see("web-1", FAILED)
    lb.advance(2.0)
    assert lb.servers == ["web-2"]
    lb.see("web-1", ALIVE)
    assert lb.servers == ["web-1", "web-2"]


def test_a_new_address_or_weight_is_a_change_in_one_swap():
    lb = Balancer("web-1", "web-2")
    lb.answering = {("10.0.0.1", 9)}
    lb.see("web-1", ALIVE, claim("web-1", 9))
    lb.see("web-2", ALIVE, claim("web-2", weight=7))
    lb.advance(1.0)
    assert [changes(d) for _, d in lb.swaps] == [[("web-1", "changed")], [("web-2", "changed")]]
    assert lb.set.lines == (claim("web-1", 9), claim("web-2", weight=7))


def test_a_member_that_leaves_before_it_entered_never_enters():
    lb = Balancer("web-1")
    lb.see("web-2", ALIVE)
    lb.see("web-3", ALIVE)
    lb.see("web-3", LEAVING)
    lb.advance(5.0)
    assert lb.changed == [["web-2"]]


def test_one_member_may_be_a_server_of_two_backends():
    lb = Balancer()
    lb.see("web-1", ALIVE, claim("web-1"), claim("web-1", backend="api"))
    assert lb.set.lines == (claim("web-1", backend="api"), claim("web-1"))
    lb.see("web-2", ALIVE)
    lb.see("web-1", ALIVE, claim("web-1", backend="api"))
    lb.advance(5.0)
    assert lb.set.lines == (claim("web-1", backend="api"), claim("web-2"))


def test_members_without_a_claim_or_not_alive_are_not_taken_notice_of():
    lb = Balancer()
    lb.see("lb-1", ALIVE, None)
    for status in (LEAVING, LEFT, FAILED, MemberStatus.NONE):
        lb.see(f"x-{status.value}", status, claim("x-1"))
    assert lb.set.next_deadline() == math.inf
    assert lb.decisions == []


def test_repeated_news_is_no_news():
    lb = Balancer("web-1")
    lb.set.observe([MemberObservation("web-1", ALIVE, (claim("web-1"),))], lb.now)
    assert lb.set.next_deadline() == math.inf


def test_a_person_is_told_which_servers_are_suspected():
    lb = Balancer("web-1")
    lb.suspects = {"web-1", "db-1"}
    assert lb.notes == (Note("web-1", Topic.SUSPECT),)


# --- limits


def test_one_that_is_passed_over_does_not_hide_those_after_it():
    lb = Balancer(max_members=1)
    lb.see("web-1", ALIVE)
    batch = [
        MemberObservation("lb-1", ALIVE),
        MemberObservation("web-2", ALIVE, (claim("web-2"),)),
        MemberObservation("web-3", ALIVE, (claim("web-3"),)),
        MemberObservation("web-1", ALIVE, (claim("web-1", weight=7),)),
    ]
    lb.set.observe(batch, lb.now)
    lb.advance(5.0)
    assert lb.set.lines == (claim("web-1", weight=7),)
    assert lb.set.ignored == 2


def test_members_beyond_the_limit_are_counted_and_ignored():
    lb = Balancer(max_members=2)
    lb.see("web-1", ALIVE)
    lb.see("web-2", ALIVE)
    assert lb.set.ignored == 0
    lb.see("web-3", ALIVE)
    lb.advance(5.0)
    assert (lb.servers, lb.set.ignored) == (["web-1", "web-2"], 1)


def test_65536_members_are_known_unless_told_otherwise_and_not_one_more():
    lb = Balancer()
    sightings = (MemberObservation(f"web-{i}", ALIVE, (claim(f"web-{i}"),)) for i in range(1, 65_538))
    lb.set.observe(islice(sightings, 65_536), lb.now)
    assert lb.set.ignored == 0
    lb.set.observe(sightings, lb.now)
    assert lb.set.ignored == 1


def test_the_dead_do_not_count_against_the_limit():
    lb = Balancer("web-1", max_members=2)
    lb.see("web-2", ALIVE)
    lb.see("web-2", LEFT)
    lb.advance(100.0)
    lb.see("web-3", ALIVE)
    lb.advance(5.0)
    assert lb.servers == ["web-1", "web-3"]


def test_the_dead_of_an_old_file_that_is_larger_than_the_limit_make_room():
    lb = seeded("web-1", "web-2", "web-3", max_members=2)
    lb.see("web-1", ALIVE)
    for member in ("web-2", "web-3"):
        lb.see(member, LEFT)
    lb.advance(100.0)
    lb.see("web-4", ALIVE)
    assert (lb.servers, lb.set.ignored) == (["web-1", "web-4"], 0)


# --- room


def test_no_number_of_newcomers_moves_a_server_out_whatever_their_names():
    lb = Balancer("web-1", "web-2", max_servers=5)
    for i in range(10):
        lb.see(f"a-{i + 100}", ALIVE)
        lb.advance(0.01)
    lb.advance(30.0)
    assert lb.servers == ["a-100", "a-101", "a-102", "web-1", "web-2"]
    assert dict(lb.set.full) == {"web": 7}
    assert Note("a-103", Topic.NO_ROOM) in lb.notes


def test_a_backend_has_room_for_a_thousand_servers_unless_told_otherwise():
    lb = Balancer()
    arrive(lb, *(claim(f"web-{i}") for i in range(1, 1002)))
    lb.advance(30.0)
    assert (len(lb.servers), dict(lb.set.full)) == (1000, {"web": 1})


def test_the_longest_waiting_newcomer_gets_the_room_that_becomes_free():
    lb = Balancer("web-1", "web-2", max_servers=2)
    lb.see("web-9", ALIVE)
    lb.advance(1.0)
    lb.see("web-3", ALIVE)
    lb.advance(5.0)
    lb.see("web-1", LEFT)
    lb.advance(10.0)
    assert lb.servers == ["web-2", "web-9"]


def test_a_newcomer_at_the_address_of_a_dead_server_needs_no_room():
    lb = Balancer("web-1", "web-2", max_servers=2)
    lb.see("web-1", FAILED)
    lb.see("web-3", ALIVE, claim("web-3", 1))
    assert lb.servers == ["web-2", "web-3"]


def test_a_server_that_moves_keeps_its_room():
    lb = Balancer("web-1", "web-2", max_servers=2)
    lb.see("web-3", ALIVE)
    lb.answering = {("10.0.0.1", 9)}
    lb.see("web-1", ALIVE, claim("web-1", 9))
    lb.advance(5.0)
    assert lb.set.lines == (claim("web-1", 9), claim("web-2"))


def test_claimants_of_a_held_address_take_no_room():
    lb = Balancer("web-1", max_servers=3)
    for i in range(5):
        lb.see(f"a-{i}", ALIVE, claim(f"a-{i}", 1))
    lb.see("web-2", ALIVE)
    lb.advance(5.0)
    assert lb.servers == ["web-1", "web-2"]
    assert len(lb.notes) == 5


def test_claimants_of_one_free_address_take_room_for_one():
    lb = Balancer("web-1", max_servers=3)
    arrive(lb, *(claim(f"a-{i}", 7) for i in range(5)))
    lb.see("web-2", ALIVE)
    lb.advance(5.0)
    assert lb.servers == ["a-0", "web-1", "web-2"]


def test_a_server_that_changes_its_backend_needs_room_there():
    lb = Balancer("web-1", max_servers=1)
    lb.see("api-2", ALIVE, claim("api-2", backend="api"))
    lb.advance(5.0)
    lb.see("api-2", ALIVE, claim("api-2"))
    lb.advance(5.0)
    assert dict(lb.set.full) == {"web": 1}
    lb.up = set()
    lb.see("web-1", LEFT)
    lb.advance(1.0)
    assert lb.set.lines == (claim("api-2"),)


def test_instances_that_one_agent_announces_in_a_row_wait_a_tenth_of_a_second():
    lb = Balancer("web-1")
    start, claims = lb.now, []
    for port in (81, 82, 83):
        claims.append(Registration("web", "host", "10.0.0.2", port, 100, str(port)))
        lb.see("host", ALIVE, *claims)
    lb.advance(1.0)
    assert [(round(at - start, 3), len(each.changes)) for at, each in lb.swaps] == [(0.0, 1), (0.1, 2)]
