"""Simulates a large cluster around one real agent, using fake members in a single process.

Usage: ``python -m tests.support.fake_agents NUMBER BLOCK AGENT``

The members are named m-1, m-2 and so on, and their addresses start at BLOCK.0.2. They announce themselves to
the agent at AGENT. They respond to pings and to status queries, and report every fake member as alive.
"""

import select
import socket
import sys
import time

from gossip.agent.node.envelope import Envelope
from gossip.errors import RemoteProtocolError
from gossip.serf.members import MemberStatus
from gossip.serf.query_exchange import CONFLICT_QUERY
from gossip.serf.tags import encode_tags
from gossip.wire.address import Address, pack_address, unpack_address
from gossip.wire.codec import decode, encode
from gossip.wire.coordinate_codec import Coordinate, encode_coordinate
from gossip.wire.messages import PROTOCOL_VERSIONS, Ack, Alive, MessageType, Ping
from gossip.wire.query_codec import KnownMember, encode_conflict_response
from gossip.wire.serf_codec import decode_serf, encode_serf
from gossip.wire.serf_messages import Query, QueryResponse

PORT = 7946
HERE = encode_coordinate(Coordinate((0.0,) * 8, 1.5, 0.0, 1e-5))
ANNOUNCEMENTS = 8
"""The number of members announced per datagram."""


class FakeAgents:
    """The sockets of all fake members, by member name."""

    def __init__(self, number: int, block: str) -> None:
        self._envelope = Envelope(compress=False, keyring=None)
        self._seen: set[int] = set()
        self.sockets: dict[socket.socket, Alive] = {}
        for place in range(1, number + 1):
            host = f"{block}.{(place + 1) // 250}.{(place + 1) % 250 + 1}"
            sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            sock.bind((host, PORT))
            tags = encode_tags({"role": "backend", "port": "8000", "zone": "abc"[place % 3]})
            me = Alive(
                int(time.time()), f"m-{place}", pack_address(host), PORT, tags, bytes(PROTOCOL_VERSIONS)
            )
            self.sockets[sock] = me

    def send(self, sock: socket.socket, to: Address, *parts: bytes) -> None:
        sock.sendto(self._envelope.packet(parts, crc=True), (to.host, to.port))

    def announce(self, to: Address) -> None:
        everybody = [encode(alive) for alive in self.sockets.values()]
        for first in range(0, len(everybody), ANNOUNCEMENTS):
            self.send(next(iter(self.sockets)), to, *everybody[first : first + ANNOUNCEMENTS])
            time.sleep(0.02)

    def run(self) -> None:
        poll = select.epoll()
        by_number = {sock.fileno(): sock for sock in self.sockets}
        for number in by_number:
            poll.register(number, select.EPOLLIN)
        while True:
            for number, _ in poll.poll():
                datagram, (host, port) = by_number[number].recvfrom(65536)
                for part in self._envelope.open_packet(datagram, 0.0):
                    self._answer(by_number[number], part, Address(host, port))

    def _answer(self, sock: socket.socket, part: bytes, source: Address) -> None:
        if part[0] == MessageType.PING:
            ping = decode(part)
            assert isinstance(ping, Ping)
            self.send(sock, source, encode(Ack(ping.seq, HERE)))
        elif part[0] == MessageType.USER:
            try:
                message = decode_serf(part[1:])
            except RemoteProtocolError:
                return
            if isinstance(message, Query) and message.name == CONFLICT_QUERY and message.id not in self._seen:
                self._seen.add(message.id)
                self._tell(message)

    def _tell(self, query: Query) -> None:
        """Respond on behalf of every fake member, as if the query had reached them by gossip."""
        name = query.payload.decode()
        to = unpack_address(query.addr, query.port)
        about = next((alive for alive in self.sockets.values() if alive.node == name), None)
        known = KnownMember(
            name=name,
            addr=about.addr if about else query.addr,
            port=PORT,
            tags={},
            status=MemberStatus.ALIVE,
            versions=bytes(PROTOCOL_VERSIONS),
        )
        payload = encode_conflict_response(known)
        for sock, alive in self.sockets.items():
            if alive.node != name:
                answer = encode_serf(QueryResponse(query.ltime, query.id, alive.node, 0, payload))
                self.send(sock, to, bytes((MessageType.USER,)) + answer)


if __name__ == "__main__":
    agents = FakeAgents(int(sys.argv[1]), sys.argv[2])
    agents.announce(Address(sys.argv[3], PORT))
    agents.run()
