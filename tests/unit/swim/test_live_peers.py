"""The member table lists and counts only other members that are alive or suspect."""

from random import Random

from gossip.swim.member import Member
from gossip.swim.member_table import MemberTable
from gossip.wire.messages import Alive, MemberState


def member(name, state):
    made = Member(Alive(1, name, b"\x0a\0\0\1", 7946, b"", b""), 0.0)
    made.enter(state, 1, 0.0)
    return made


def test_live_peers_exclude_this_node_and_departed_members():
    table = MemberTable(member("me", MemberState.ALIVE), Random(1))
    for state in MemberState:
        table.add(member(state.name, state))
    assert {peer.name for peer in table.live_peers(9)} == {"ALIVE", "SUSPECT"}
    assert len(table.live_peers(1)) == 1
    assert table.has_others_alive(2)
    assert not table.has_others_alive(3)
