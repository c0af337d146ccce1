"""Pings failed members, so that a member is taken back as soon as it is reachable again.

SWIM never probes a dead member, and a member that was cut off does not know that it must refute. A return
takes three steps, all with memberlist's ordinary messages:

1. This node sends the failed member a suspect message about that member, and a ping.
2. The member refutes the suspicion, and acks the ping.
3. This node starts a push/pull. It carries the refutation even if the member has forgotten all its peers. It
   also lets those peers refute what the member has concluded about them.

The upper layer chooses the members (`gossip.serf.recent_failures`), because SWIM soon forgets a dead member.
"""

from collections.abc import Callable, Mapping

from msgspec import Struct

from gossip.swim.effects import Effect, OpenPushPull
from gossip.swim.member_table import MemberTable
from gossip.swim.piggyback import Piggyback
from gossip.swim.pings import Pings
from gossip.wire.address import Address
from gossip.wire.codec import encode
from gossip.wire.messages import Suspect

MAX_PUSH_PULLS = 2
"""Push/pulls per round. When a partition heals, many members ack, and each of them knows the others."""


class ReturnPings(Struct, eq=False):
    """Sends rounds of pings to failed members, and starts a push/pull with the first members that ack."""

    _table: MemberTable
    _pings: Pings
    _piggyback: Piggyback
    _emit: Callable[[Effect], None]
    _unanswered: dict[int, tuple[str, Address]] = {}  # by sequence number
    _push_pulls: int = 0

    def send_round(self, failed: Mapping[str, Address]) -> None:
        """Ping the `failed` members. Acks for earlier rounds no longer count."""
        self._unanswered, self._push_pulls = {}, 0
        for name, address in failed.items():
            self._unanswered[self.send(name, address)] = name, address

    def send(self, name: str, address: Address) -> int:
        """Ping one member, and ask it to refute if it is in the table. Return the ping's sequence number."""
        seq = self._pings.new_seq()
        ping = self._pings.direct(seq, name)
        member = self._table.by_name.get(name)
        if member is None:
            self._piggyback.send_alone(address, ping)
        else:
            suspect = Suspect(member.incarnation, name, self._table.me.name)
            self._piggyback.send_to_member(member, (encode(suspect), ping))
        return seq

    def receive_ack(self, seq: int) -> None:
        """Start a push/pull if `seq` belongs to a ping of the current round."""
        if seq not in self._unanswered or self._push_pulls >= MAX_PUSH_PULLS:
            return
        name, address = self._unanswered.pop(seq)
        self._push_pulls += 1
        self._emit(OpenPushPull(address, name, join=not self._table.has_others_alive()))
