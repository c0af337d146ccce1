"""A member whose name is unsafe is matched to its restored server by the server's replacement name."""

import pytest

from lb.policy.decision import Note, Topic
from lb.policy.validation import replaced_name
from tests.unit.lb.policy.harness import ALIVE, LEFT, Balancer, changes, registration


@pytest.mark.parametrize("digits", [8, 16, 32])
def test_member_with_an_unsafe_name_is_matched_to_its_restored_server(digits):
    lb = Balancer()
    name = "web;1"
    lb.others = 0
    lb.set.seed([registration(replaced_name(name, digits), 1)], lb.now)
    lb.poll()
    lb.advance(20.0)
    assert lb.notes == (Note(replaced_name(name, digits), Topic.HELD, "minority"),)
    lb.answering = {("10.0.0.1", 9)}
    lb.observe(name, ALIVE, registration(name, 9))
    assert lb.set.lines == (registration(name, 9),)
    assert changes(lb.swaps[0][1]) == [(name, "changed")]


def test_unsafe_name_that_resembles_a_known_member_is_a_separate_member():
    lb = Balancer()
    name = replaced_name("web;1")
    lb.observe(name, ALIVE, registration(name, 5))
    lb.observe("web;1", ALIVE, registration("web;1", 6))
    lb.advance(2.0)
    assert {name, "web;1"} <= set(lb.servers)
    lb.observe("web;1", LEFT, None)
    assert name in lb.servers
