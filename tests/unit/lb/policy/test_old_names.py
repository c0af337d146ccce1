"""An old file has server names; members whose names may not stand in a file are recognised by them."""

import pytest

from lb.policy.decision import Note, Topic
from lb.policy.validation import replaced_name
from tests.unit.lb.policy.harness import ALIVE, LEFT, Balancer, changes, claim


@pytest.mark.parametrize("digits", [8, 16, 32])
def test_a_member_with_an_unclean_name_is_recognised_by_its_servers_name(digits):
    lb = Balancer()
    name = "web;1"
    lb.others = 0
    lb.set.seed([claim(replaced_name(name, digits), 1)], lb.now)
    lb.poll()
    lb.advance(20.0)
    assert lb.notes == (Note(replaced_name(name, digits), Topic.HELD, "minority"),)
    lb.answering = {("10.0.0.1", 9)}
    lb.see(name, ALIVE, claim(name, 9))
    assert lb.set.lines == (claim(name, 9),)
    assert changes(lb.swaps[0][1]) == [(name, "changed")]


def test_an_unclean_name_that_resembles_a_seen_member_is_a_member_of_its_own():
    lb = Balancer()
    name = replaced_name("web;1")
    lb.see(name, ALIVE, claim(name, 5))
    lb.see("web;1", ALIVE, claim("web;1", 6))
    lb.advance(2.0)
    assert {name, "web;1"} <= set(lb.servers)
    lb.see("web;1", LEFT, None)
    assert name in lb.servers
