"""An agent's own changes and queries reach the load balancers without a gossip tick."""

import pytest

from gossip.drain.direct import MAX_RECIPIENTS, notify_balancers, query_recipients
from gossip.drain.protocol import TAG
from gossip.serf.effects import JoinEnded
from gossip.serf.queries import QueryRequest
from gossip.swim.effects import SendPacket
from tests.unit.serf.harness import Rig, address_of, rig_of

BALANCERS = {address_of("n1"), address_of("n2")}


@pytest.fixture
def rig() -> Rig:
    """A node that knows a gossip-lb (n1), a script-driven balancer (n2), a failed one (n3) and a host."""
    made = rig_of("n1", "n2", "n3", "n4")
    made.retag("n1", **{TAG: "3"})
    made.retag("n2", role="lb")
    made.retag("n3", **{TAG: "3"})
    made.fail("n3", 2)
    made.forget()
    return made


def notified(rig: Rig, *effects) -> set:
    notify_balancers(rig.node, [*rig.effects(), *effects])
    recipients = {packet.to for packet in rig.emitted(SendPacket)}
    rig.forget()
    return recipients


def test_new_tags_go_to_the_live_load_balancers_only(rig):
    rig.node.set_tags({"svc.web": "80"}, rig.now)
    assert notified(rig) == BALANCERS


def test_both_stages_of_a_leave_go_to_the_load_balancers(rig):
    rig.node.begin_leave(rig.now)
    assert notified(rig) == BALANCERS
    rig.node.finish_leave(rig.now)
    assert notified(rig) == BALANCERS


def test_a_join_is_sent_only_if_it_found_a_member(rig):
    assert notified(rig, JoinEnded(1, contacted=1, errors=(), others=0)) == set()
    assert notified(rig, JoinEnded(2, contacted=1, errors=(), others=1)) == BALANCERS


def test_news_about_other_members_is_left_to_gossip(rig):
    rig.retag("n4", role="backend")
    rig.suspect("n4", 2)
    rig.fail("n4", 2)
    assert notified(rig) == set()


@pytest.mark.parametrize(
    ("filters", "expected"),
    [
        ({"nodes": ("n1", "n3", "n4", "unknown")}, ("n1",)),
        ({"tags": {TAG: "."}}, ("n1", "n2")),
        ({"tags": {"role": "backend"}}, ()),
        ({}, ()),
    ],
)
def test_a_query_goes_directly_to_the_load_balancers_that_it_selects(rig, filters, expected):
    assert query_recipients(rig.node, QueryRequest(name="question", **filters)) == expected


def test_the_number_of_copies_is_limited():
    names = [f"n{number}" for number in range(1, MAX_RECIPIENTS + 10)]
    rig = rig_of(*names)
    for name in names:
        rig.retag(name, role="lb")
    rig.forget()
    rig.node.set_tags({"svc.web": "80"}, rig.now)
    assert len(notified(rig)) == MAX_RECIPIENTS
