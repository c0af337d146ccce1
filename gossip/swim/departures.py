"""Keeps old messages from reviving a member that died or left long ago.

SWIM soon forgets such a member, but a host that was suspended still lists it as alive. The upper layer
remembers the member's last incarnation, and only a higher one brings the member back.

A restarted Serf agent also has an old incarnation, and so does a member that was only cut off. The member is
therefore asked to refute. Its peers get only a suspicion, because a dead message would make them drop it.
"""

from msgspec import Struct

from gossip.swim.delegate import Delegate
from gossip.swim.incarnation import LATEST_START
from gossip.swim.member import LEFT, Member
from gossip.swim.member_table import MemberTable
from gossip.swim.return_pings import ReturnPings
from gossip.swim.suspicion import UNKNOWN_REPORTER
from gossip.wire.messages import Dead, MemberState, Suspect


class Departures(Struct, eq=False):
    """Compares messages about forgotten members with the departures that the upper layer remembers."""

    _table: MemberTable
    _delegate: Delegate
    _pings: ReturnPings
    _restored: dict[str, int] = {}  # the incarnations with which members were put back in the table

    def restore(self, member: Member, now: float) -> Suspect | None:
        """Add the unknown `member` as dead or left if it has departed, and return the message to gossip."""
        departure = self._since(member.name, member.incarnation)
        if departure is None:
            return None
        member.enter(*departure, now)
        self._table.add(member)
        self._restored[member.name] = member.incarnation
        self._pings.send(member.name, member.address)
        return Suspect(member.incarnation, member.name, UNKNOWN_REPORTER)

    def reply_to(self, suspect: Suspect) -> Dead | None:
        """Return the departure that the reporter has missed. No other member would confirm its suspicion."""
        member = self._table.by_name.get(suspect.node)
        was_forgotten = member is None or self._restored.get(member.name) == member.incarnation
        departure = self._since(suspect.node, suspect.incarnation) if was_forgotten else None
        if departure is None or suspect.reporter == UNKNOWN_REPORTER:
            return None
        state, incarnation = departure
        return Dead(incarnation, suspect.node, suspect.node if state is LEFT else self._table.me.name)

    def forget(self, name: str) -> None:
        """Note that the member `name` was removed from the table."""
        self._restored.pop(name, None)

    def _since(self, name: str, incarnation: int) -> tuple[MemberState, int] | None:
        departure = self._delegate.departure_of(name)
        # A restarted member could not refute an incarnation above `LATEST_START`.
        return departure if departure and incarnation <= departure[1] <= LATEST_START else None
