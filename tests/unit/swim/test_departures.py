"""Messages about a member whose departure only the upper layer remembers."""

import pytest

from gossip.swim.config import SwimConfig
from gossip.swim.incarnation import LATEST_START
from gossip.swim.suspicion import UNKNOWN_REPORTER
from gossip.wire.messages import Dead, MemberState, Ping, Suspect
from tests.unit.swim.harness import ME, Rig, address_of, alive, host, row

ALIVE, SUSPECT, DEAD, LEFT = MemberState


def after_departure(state=LEFT, incarnation=5):
    """Return a node that knows `n1`, and has forgotten `n2`."""
    rig = Rig(SwimConfig(return_pings=1, recall_departures=True), members=["n1"])
    rig.layer.departures["n2"] = state, incarnation
    rig.drain_queue()
    rig.clear_records()
    return rig


@pytest.mark.parametrize("state", [DEAD, LEFT])
def test_member_with_an_old_incarnation_returns_only_by_refuting(state):
    rig = after_departure(state)
    rig.receive(alive("n2", 1), alive("n2", 5))
    assert (rig.state("n2"), rig.layer.events) == (state, [])
    assert rig.sent(Suspect) == [(Suspect(5, "n2", ME), address_of("n2"))]
    assert [ping.node for ping, _ in rig.sent(Ping)] == ["n2"]
    assert rig.queued() == [Suspect(5, "n2", UNKNOWN_REPORTER)]
    rig.receive(alive("n2", 6))
    assert rig.layer.events == [("joined", "n2")]


@pytest.mark.parametrize(
    ("last", "state"), [(4, ALIVE), (5, LEFT), (LATEST_START, LEFT), (LATEST_START + 1, ALIVE)]
)
def test_departure_counts_unless_it_is_older_or_cannot_be_refuted(last, state):
    rig = after_departure(incarnation=last)
    rig.receive(alive("n2", 5))
    assert rig.state("n2") is state


def test_departed_member_does_not_take_its_address_back():
    rig = after_departure()
    rig.receive(alive("n2", addr=host("n1")))
    assert rig.node.table.name_at == {address_of("n1"): "n1"}


@pytest.mark.parametrize("listed_as", [ALIVE, SUSPECT])
@pytest.mark.parametrize(("state", "reporter"), [(DEAD, ME), (LEFT, "n2")])
def test_departure_is_repeated_only_after_a_failed_probe(state, reporter, listed_as):
    rig = after_departure(state)
    rig.merge(row("n2", state=listed_as))
    assert Dead(5, "n2", reporter) not in rig.queued()
    rig.suspect("n2", "n1")
    assert rig.queued() == [Dead(5, "n2", reporter)]


def test_recent_departure_is_not_repeated():
    rig = after_departure()
    rig.receive(alive("n2", 5), alive("n2", 6), Dead(6, "n2", "n1"))
    rig.drain_queue()
    rig.suspect("n2", "n1")
    assert rig.queued() == []


def test_restored_member_is_forgotten_again():
    rig = after_departure()
    rig.receive(alive("n2"))
    rig.advance(100)
    assert "n2" not in rig.node.table.by_name
    assert not rig.node.view.departures._restored
