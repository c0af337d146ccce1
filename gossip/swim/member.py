"""One entry of SWIM's member table, and the rules for which messages override its state.

The table `MIN_INCARNATION_INCREASE` holds all of these precedence rules (SWIM section 4.2).
"""

from gossip.wire.address import unpack_address
from gossip.wire.messages import Alive, MemberState, NodeState

CRC_SINCE_PROTOCOL = 5
NACK_SINCE_PROTOCOL = 4
STREAM_PING_SINCE_PROTOCOL = 3


ALIVE, SUSPECT, DEAD, LEFT = MemberState

MIN_INCARNATION_INCREASE = {
    # (state in the message, known state): how much greater the message's incarnation must be
    (ALIVE, ALIVE): 1,
    (ALIVE, SUSPECT): 1,
    (ALIVE, DEAD): 1,
    (ALIVE, LEFT): 1,
    (SUSPECT, ALIVE): 0,
    (DEAD, ALIVE): 0,
    (DEAD, SUSPECT): 0,
    (LEFT, ALIVE): 0,
    (LEFT, SUSPECT): 0,
    (LEFT, DEAD): 0,
}
"""The precedence rules for messages about a member.

If a pair is not listed, the message never overrides the known state. For example, a suspect or dead message
about a dead member is ignored. A leave message comes from the member itself, so it overrides the dead state
at the same incarnation.
"""


def supersedes(state: MemberState, incarnation: int, old_state: MemberState, old_incarnation: int) -> bool:
    """Return whether a message with `state` and `incarnation` overrides the known state."""
    least = MIN_INCARNATION_INCREASE.get((state, old_state))
    return least is not None and incarnation - old_incarnation >= least


class Member:
    """SWIM's state for one member.

    `alive` is the most recently accepted alive message. The object is shared, not copied.
    """

    __slots__ = (
        "address",
        "alive",
        "incarnation",
        "is_heard",
        "name",
        "rise_from",
        "rise_since",
        "since",
        "state",
    )

    def __init__(self, alive: Alive, now: float) -> None:
        self.name = alive.node
        self.set_alive(alive)
        self.incarnation = alive.incarnation
        self.is_heard = False  # whether a packet ever came from its address, or it acked a probe
        self.state = ALIVE
        self.since = now  # when `state` was entered
        self.rise_from = alive.incarnation  # the incarnation at `rise_since`
        self.rise_since = now

    def set_alive(self, alive: Alive) -> None:
        """Store an accepted alive message, and the gossip address in it."""
        self.address = unpack_address(alive.addr, alive.port)
        self.alive = alive

    def enter(self, state: MemberState, incarnation: int, now: float) -> None:
        """Set the state and the incarnation. `since` is updated only if the state changes."""
        if state is not self.state:
            self.since = now
        self.state = state
        self.incarnation = incarnation

    @property
    def protocol_max(self) -> int:
        """The highest memberlist protocol version that the member supports."""
        return self.alive.versions[1]

    @property
    def is_gone(self) -> bool:
        """Whether the member is dead or has left."""
        return self.state >= DEAD

    def row(self) -> NodeState:
        """Return the member's entry for a push/pull."""
        alive = self.alive
        return NodeState(
            self.name, alive.addr, alive.port, alive.meta, self.incarnation, self.state, alive.versions
        )
