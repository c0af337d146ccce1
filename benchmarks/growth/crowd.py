"""Models thousands of members as one agent sees them: their state, their news and their replies. No I/O.

The members are spread over three zones. Each event changes all members of one zone.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from ipaddress import IPv4Network

from msgspec.structs import replace

from gossip.serf.tags import encode_tags
from gossip.swim.dissemination import packed_size
from gossip.wire.address import Address, unpack_address
from gossip.wire.codec import decode, encode
from gossip.wire.messages import (
    PROTOCOL_VERSIONS,
    USER,
    Ack,
    Alive,
    Dead,
    IndirectPing,
    MemberState,
    Nack,
    NodeState,
    Ping,
    PushPull,
    Suspect,
)
from gossip.wire.serf_codec import encode_serf
from gossip.wire.serf_messages import LeaveIntent, SerfPushPull

GOSSIP_PORT, SERVICE_PORT = 7947, 10_000
ZONES = tuple(IPv4Network(f"127.{number}.0.0/16") for number in (4, 5, 6, 7))
CHANGING_ZONE, NEW_ZONE = ZONES[2:]
MAX_MEMBERS = 12_000
"""With the third that arrives, this many members just fit into an agent's table."""
EVENTS = {
    "join": "The agent joins",
    "vanish": "A third vanishes",
    "return": "That third returns",
    "leave": "That third leaves",
    "arrive": "A new third arrives",
}
"""The names and the labels of the events, in their order."""
COPIES = 2
"""How often each message reaches the agent."""
DATAGRAM_BYTES = 1360


@dataclass
class PlayedMember:
    """A member's latest alive message, and its true status as the IPC names it."""

    alive: Alive
    status: str = "alive"

    @property
    def address(self) -> Address:
        """The gossip address."""
        return unpack_address(self.alive.addr, self.alive.port)

    @property
    def is_running(self) -> bool:
        """Whether the member responds."""
        return self.status == "alive"

    def announce(self) -> Alive:
        """Let the member run with a new incarnation, and return its message."""
        self.alive, self.status = replace(self.alive, incarnation=self.alive.incarnation + 1), "alive"
        return self.alive


class Crowd:
    """`size` members, each with one server and with tags of its own."""

    def __init__(self, size: int) -> None:
        self.members: dict[str, PlayedMember] = {}
        self._by_host: dict[str, PlayedMember] = {}
        first = [self._add(ZONES[number % 3]) for number in range(size)]
        self._changing = first[2::3]
        self.senders = first[::3]
        """Members that always run. They deliver the news."""

    def is_running(self, host: str) -> bool:
        """Return whether a member responds at the address `host`."""
        return host in self._by_host and self._by_host[host].is_running

    def state(self) -> PushPull:
        """Return a member's side of a push/pull."""
        running = [member.alive for member in list(self.members.values()) if member.is_running]
        rows = tuple(
            NodeState(m.node, m.addr, m.port, m.meta, m.incarnation, MemberState.ALIVE, m.versions)
            for m in running
        )
        serf = SerfPushPull(2, {row.name: 1 for row in rows}, (), 1, (), 1)
        return PushPull(join=False, nodes=rows, user_state=encode_serf(serf))

    def reply_to(self, part: bytes) -> bytes | None:
        """Return a running member's reply to one message from the agent, if there is a reply."""
        match decode(part):
            case Ping(seq):
                return encode(Ack(seq))
            case IndirectPing(seq, node=name):
                return encode(Ack(seq) if self.members[name].is_running else Nack(seq))
            case Suspect(incarnation, name) | Dead(incarnation, name) if name in self.members:
                accused = self.members[name]
                if accused.is_running and accused.alive.incarnation <= incarnation:
                    return encode(accused.announce())
        return None

    def play(self, event: str) -> list[list[bytes]]:
        """Let an event other than the join happen, and return the messages of each datagram about it."""
        stages = {
            "vanish": (self._suspect, self._declare_dead),
            "return": (self._return,),
            "leave": (self._announce_leave, self._leave),
            "arrive": (self._arrive,),
        }
        return [parts for stage in stages[event] for parts in _fill_datagrams(COPIES * list(stage()))]

    def _suspect(self) -> Iterator[bytes]:
        for member in self._changing:
            member.status = "failed"
            yield encode(Suspect(member.alive.incarnation, member.alive.node, self.senders[0].alive.node))

    def _declare_dead(self) -> Iterator[bytes]:
        for member in self._changing:
            yield encode(Dead(member.alive.incarnation, member.alive.node, self.senders[0].alive.node))

    def _return(self) -> Iterator[bytes]:
        return (encode(member.announce()) for member in self._changing)

    def _announce_leave(self) -> Iterator[bytes]:
        for ltime, member in enumerate(self._changing, 3):
            yield USER + encode_serf(LeaveIntent(ltime, member.alive.node))

    def _leave(self) -> Iterator[bytes]:
        for member in self._changing:
            member.status = "left"
            yield encode(Dead(member.alive.incarnation, member.alive.node, member.alive.node))

    def _arrive(self) -> Iterator[bytes]:
        return (encode(self._add(NEW_ZONE).alive) for _ in self._changing)

    def _add(self, zone: IPv4Network) -> PlayedMember:
        number = len(self.members) + 1
        name, host = f"host-{number:05}", zone[number]
        tags = encode_tags({"svc.web": str(SERVICE_PORT), "instance": f"i-{number:08x}"})
        member = PlayedMember(Alive(1, name, host.packed, GOSSIP_PORT, tags, PROTOCOL_VERSIONS))
        self.members[name] = self._by_host[str(host)] = member
        return member


def _fill_datagrams(messages: Iterable[bytes]) -> Iterator[list[bytes]]:
    parts: list[bytes] = []
    for message in messages:
        if packed_size([*parts, message]) > DATAGRAM_BYTES:
            yield parts
            parts = []
        parts.append(message)
    yield parts
