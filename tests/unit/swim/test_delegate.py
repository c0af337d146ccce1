"""Tests of the callbacks that SWIM makes to the layer above it."""

from gossip.swim.delegate import Delegate
from gossip.wire.messages import MemberState, UserMessage
from tests.unit.swim.harness import Layer, Rig, alive, row


def test_the_test_layer_implements_exactly_the_delegate_methods():
    methods = {name for name in vars(Delegate) if not name.startswith("_")}
    assert methods == {name for name in vars(Layer) if not name.startswith("_")}


def test_delegate_receives_all_lifecycle_events_of_a_member_in_order():
    rig = Rig()
    rig.receive(alive("n1"))
    rig.receive(alive("n1", 2, meta=b"new"))
    rig.suspect("n1", "n2", incarnation=2)
    rig.receive(alive("n1", 3))
    rig.declare_dead("n1", "n2", incarnation=3)
    rig.receive(alive("n1", 4))
    assert rig.layer.events == [
        ("joined", "n1"),
        ("updated", "n1"),
        ("suspected", "n1", "n2"),
        ("refuted", "n1"),
        ("updated", "n1"),
        ("gone", "n1"),
        ("joined", "n1"),
    ]


def test_a_refutation_with_new_metadata_also_reports_an_update():
    rig = Rig(members=["n1"])
    rig.suspect("n1")
    rig.clear_records()
    rig.receive(alive("n1", 2, meta=b"new"))
    assert rig.layer.events == [("refuted", "n1"), ("updated", "n1")]


def test_delegate_is_called_after_the_table_is_updated():
    states = []

    class Reader(Layer):
        def member_gone(self, member, evidence, now):
            states.append(member.state)

    rig = Rig(layer=Reader())
    rig.merge(row("n1"), row("n1", state=MemberState.LEFT))
    assert states == [MemberState.LEFT]


def test_a_user_message_is_passed_to_the_upper_layer():
    rig = Rig()
    rig.receive(UserMessage(b"hello"))
    assert rig.layer.events == [("message", "hello")]


def test_push_pull_includes_the_state_of_the_upper_layer():
    assert Rig().node.local_state(join=False).user_state == b"state above"
