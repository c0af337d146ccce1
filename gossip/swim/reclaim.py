"""Decides whether a member's name may move to another address (memberlist's `canReclaim`).

An alive message sometimes has a known name but a new address. This happens when a container restarts under
its old name, when two agents are given the same name, or when the message is forged. Such a message is stored
as a `Claim`. The *owner* is the member at the known address, and the *claimant* is the agent at the new
address.

This node pings both addresses several times, and uses more pings if it believes that the owner is alive:

- If only the claimant responds, the name moves to the new address.
- If both respond, two agents share the name. The owner keeps the name, and `NameConflict` is emitted.
- If the claimant does not respond, the owner keeps the name.

While the owner responds, the claim is kept for up to `CLAIM_LIFETIME` and can be tried again, because an old
process keeps responding until it has shut down.

This node's own name never moves. For a claim to that name, the pings only establish whether another agent
really runs at the claimed address.
"""

from collections.abc import Callable

from msgspec import Struct

from gossip.errors import RemoteProtocolError
from gossip.swim.config import SwimConfig
from gossip.swim.effects import Effect, NameConflict
from gossip.swim.incarnation import MIN_TIMESTAMP_INCARNATION
from gossip.swim.member import Member
from gossip.swim.member_table import MemberTable
from gossip.swim.piggyback import Piggyback
from gossip.swim.pings import Pings
from gossip.swim.timers import Deadlines, Timer
from gossip.wire.address import Address, unpack_address
from gossip.wire.codec import encode
from gossip.wire.messages import Alive, Dead, MemberState


class ReclaimDue(Timer, frozen=True, gc=False):
    """Fires when the claim to `name` needs another ping, is ready to be evaluated, or has expired."""

    name: str


PINGS = 3
"""The number of pings to each address if the owner is dead or has left.

Several pings are sent so that one or two lost packets cannot move a name. At 10% packet loss, a running owner
appears unresponsive in 1 of 150 cases, and it refutes its death before then.
"""

PINGS_IF_ALIVE = 5
"""The number of pings to each address if the owner is believed to be alive.

At 10% packet loss, a running owner appears unresponsive in 1 of 4,000 cases.
"""

PING_SPACING = 0.5
"""The time between two pings, as a fraction of the probe timeout.

One full timeout follows the last ping, so a whole series takes two or three probe timeouts.
"""

RETRY_AFTER = 2.0
"""Seconds to wait before an owner that responded is pinged again.

A member that has left keeps responding until its process exits.
"""

CLAIM_LIFETIME = 60.0
"""Seconds for which a claim is kept. Detecting that the owner has failed can take up to 30 s."""

MAX_CLAIMS = 64
"""The maximum number of open claims.

Each claim causes ten pings in 1.5 s, and half of them go to an unverified address.
"""


class Claim(Struct, eq=False):
    """An alive message with a known name and a new address, and which of the two addresses responded."""

    alive: Alive
    encoded: bytes | None
    expires: float
    ask_again_at: float = 0.0  # set when a series of pings ends without moving the name
    pings: int = 0
    owner_answers: bool = False
    claimant_answers: bool = False
    is_proven: bool = False  # whether the claimant has ever responded at its address

    @property
    def address(self) -> Address:
        """The address that the name would move to."""
        return unpack_address(self.alive.addr, self.alive.port)


class Reclaims(Struct, eq=False):
    """The open claims. There is at most one claim for each name."""

    _config: SwimConfig
    _table: MemberTable
    _pings: Pings
    _piggyback: Piggyback
    _emit: Callable[[Effect], None]
    _deadlines: Deadlines
    _claims: dict[str, Claim] = {}
    # Maps the sequence number of each ping to the claimed name, and to whether the ping went to the
    # owner.
    _pinged: dict[int, tuple[str, bool]] = {}

    def __len__(self) -> int:
        """Return how many claims are kept."""
        return len(self._claims)

    def add_claim(self, member: Member, alive: Alive, encoded: bytes | None, now: float) -> None:
        """Store `alive` as a claim to the name of `member`, and start pinging both addresses.

        Raises:
            RemoteProtocolError: there are too many claims.
        """
        claim = self._claims.get(member.name)
        if claim is None:
            if len(self._claims) >= MAX_CLAIMS:
                raise RemoteProtocolError(
                    f"member {member.name!r} at another address: {MAX_CLAIMS} address changes are pending"
                )
            claim = self._claims[member.name] = Claim(alive, encoded, now + CLAIM_LIFETIME)
            self._ping(member, claim, now)
        elif not claim.pings:
            claim.alive, claim.encoded = alive, encoded  # between series of pings, the newest message wins
            if now >= claim.ask_again_at:
                self._ping(member, claim, now)

    def member_gone(self, member: Member, now: float) -> None:
        """Start the pings for any waiting claim to the name of `member`, which has died or left."""
        claim = self._claims.get(member.name)
        if claim is not None and not claim.pings:
            self._ping(member, claim, now)

    def drop(self, name: str) -> None:
        """Drop the claim to `name`. Called when the owner is removed from the table, freeing the name."""
        if name in self._claims:
            self._forget(name)
            self._deadlines.cancel(ReclaimDue(name))

    def is_claimant(self, address: Address) -> bool:
        """Return whether `address` belongs to a claimant that has responded to a ping."""
        return any(claim.is_proven and claim.address == address for claim in self._claims.values())

    def receive_ack(self, seq: int) -> None:
        """Record whether the owner or the claimant acked the ping `seq`.

        If the owner responds although it is listed as dead or left, send it that dead message to refute.
        """
        pinged = self._pinged.pop(seq, None)
        if pinged is None:
            return
        name, is_owner = pinged
        claim, member = self._claims[name], self._table.by_name[name]
        if not is_owner:
            claim.claimant_answers = claim.is_proven = True
            return
        claim.owner_answers = True
        if member.is_gone:
            reporter = name if member.state is MemberState.LEFT else self._table.me.name
            self._piggyback.send_to_member(member, (encode(Dead(member.incarnation, name, reporter)),))

    def timed_out(self, name: str, now: float) -> Claim | None:
        """Handle the timer of the claim to `name`: ping again, evaluate the pings, or drop the claim.

        Return the claim if the name may move to the new address, otherwise None.
        """
        claim, member = self._claims[name], self._table.by_name[name]
        if now >= claim.expires:
            self._forget(name)
        elif member.is_gone and claim.owner_answers:
            self._suspend(member, claim, now + RETRY_AFTER, now)
        elif claim.pings < (PINGS if member.is_gone else PINGS_IF_ALIVE):
            self._ping(member, claim, now)
        elif claim.owner_answers or member is self._table.me:
            self._suspend(member, claim, claim.expires, now)
        else:
            self._forget(name)
            if claim.claimant_answers:
                return claim
        return None

    def _suspend(self, member: Member, claim: Claim, until: float, now: float) -> None:
        """End a series of pings without moving the name, and report a conflict if the claimant responded.

        The pings stay suspended until the time `until`, or until the claim is received again.
        """
        if claim.claimant_answers:
            is_older = member is self._table.me and self._is_claimant_older(claim)
            self._emit(NameConflict(member.name, member.address, claim.address, is_older))
        claim.pings, claim.owner_answers, claim.claimant_answers = 0, False, False
        claim.ask_again_at = now + RETRY_AFTER
        self._forget_pings(member.name)
        self._deadlines.set(ReclaimDue(member.name), until)

    def _is_claimant_older(self, claim: Claim) -> bool:
        """Return whether the claimant to this node's own name started before this node.

        If both agents started in the same second, their addresses break the tie.
        """
        me, other = self._table.me, claim.alive
        mine = (me.incarnation, me.alive.addr, me.alive.port)
        theirs = (other.incarnation, other.addr, other.port)
        return other.incarnation >= MIN_TIMESTAMP_INCARNATION and theirs < mine

    def _ping(self, member: Member, claim: Claim, now: float) -> None:
        for address, is_owner in ((member.address, True), (claim.address, False)):
            if is_owner and member is self._table.me:
                continue
            ping = self._pings.new(member.name)
            self._pinged[ping.seq] = (member.name, is_owner)
            self._piggyback.send_alone(address, encode(ping))
        claim.pings += 1
        is_last = claim.pings >= (PINGS if member.is_gone else PINGS_IF_ALIVE)
        wait = self._config.probe_timeout * (1.0 if is_last else PING_SPACING)
        self._deadlines.set(ReclaimDue(member.name), now + wait)

    def _forget(self, name: str) -> None:
        del self._claims[name]
        self._forget_pings(name)

    def _forget_pings(self, name: str) -> None:
        self._pinged = {seq: pinged for seq, pinged in self._pinged.items() if pinged[0] != name}
