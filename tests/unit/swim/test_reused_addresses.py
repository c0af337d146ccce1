"""Datagrams do not carry members to an agent of another cluster that has a previous member's address."""

import pytest

from gossip.swim.config import SwimConfig
from gossip.wire.messages import Alive, Dead, Ping
from tests.unit.swim.harness import Rig, address_of, alive


@pytest.mark.parametrize("check_names", [True, False])
@pytest.mark.parametrize("recipient", ["me", "previous"])
def test_broadcasts_on_a_ping_for_another_member_are_ignored(recipient, check_names):
    rig = Rig(SwimConfig(check_names=check_names), members=())
    rig.receive(Ping(1, recipient), alive("n7"))
    assert ("n7" in rig.node.table.by_name) is (recipient == "me" or not check_names)


def test_dead_member_gets_only_what_it_must_refute():
    rig = Rig(SwimConfig(check_names=True), members=("n1", "n2"))
    rig.stop_probing()
    rig.declare_dead("n1")
    rig.clear_records()
    rig.advance(5.0)
    rig.receive(alive("n2", incarnation=2))
    rig.advance(5.0)
    assert address_of("n1") in {to for _, to in rig.sent(Dead)}
    assert {to for _, to in rig.sent(Alive)} == {address_of("n2")}
