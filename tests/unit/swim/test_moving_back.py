"""A node can return to an address that it had before."""

from tests.unit.serf.harness import ME, host, rig_of


def test_node_does_not_refute_its_own_announcement():
    rig = rig_of("n1")
    for address in (host("n2"), host(ME)):
        rig.node.move(address, rig.now)
    rig.hear(rig.node.swim.table.me.alive)
    assert rig.node.swim.view.refutations == 0
