"""Tests for `OwnState`, a snapshot of a node's state that is encoded later."""

from tests.unit.serf.harness import Rig, past, state


def test_snapshot_is_unaffected_by_later_changes() -> None:
    rig = Rig(members=["n1", "n2"])
    rig.merge(state(9, {"n1": 4}, ["n2"], 6, [past(4, "e")], 3))
    then, own = rig.node.local_state(join=True), rig.node.own_state(join=True)
    rig.meet("n3")
    rig.node.user_event("later", b"", coalesce=False, now=rig.now)
    assert own.push_pull() == then != rig.node.local_state(join=True)


def test_snapshot_size_grows_with_events_and_members() -> None:
    rig = Rig(members=["n1"])
    small = rig.node.own_state(join=False).size
    rig.node.user_event("e", b"x" * 400, coalesce=False, now=rig.now)
    assert rig.node.own_state(join=False).size >= small + 400
    assert small >= 2 * 30
