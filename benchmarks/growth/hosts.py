"""Plays the agents of all hosts in one thread, so that a small machine can hold 10,000 servers."""

import socket
from collections.abc import Mapping

from msgspec.structs import replace

from gossip.serf.tags import encode_tags
from gossip.wire.address import Address, pack_address
from gossip.wire.codec import decode, encode
from gossip.wire.messages import PROTOCOL_VERSIONS, Alive, MessageType
from tests.support.fake_agents import PORT, FakeAgents


class Hosts(FakeAgents):
    """Agents that respond to probes, refute suspicions, and announce their tags directly to the balancer."""

    def __init__(self, count: int, balancer: Address) -> None:
        super().__init__(0, "")
        self._balancer = balancer
        for number in range(count):
            address = f"127.8.{number // 250}.{number % 250 + 1}"
            sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            sock.bind((address, PORT))
            versions = bytes(PROTOCOL_VERSIONS)
            self.sockets[sock] = Alive(1, name_of(number), pack_address(address), PORT, b"", versions)

    def set_tags(self, number: int, tags: Mapping[str, str]) -> None:
        """Announce the host `number` with `tags`."""
        sock = list(self.sockets)[number]
        self.sockets[sock] = replace(self.sockets[sock], meta=encode_tags(tags))
        self._announce_again(sock)

    def _announce_again(self, sock: socket.socket) -> None:
        alive = self.sockets[sock]
        self.sockets[sock] = alive = replace(alive, incarnation=alive.incarnation + 1)
        self.send(sock, self._balancer, encode(alive))

    def _answer(self, sock: socket.socket, part: bytes, source: Address) -> None:
        if part[0] not in (MessageType.SUSPECT, MessageType.DEAD):
            super()._answer(sock, part, source)
            return
        accusation = decode(part)
        for accused, alive in self.sockets.items():
            if (alive.node, alive.incarnation) == (accusation.node, accusation.incarnation):
                self._announce_again(accused)


def name_of(number: int) -> str:
    """Return the member name of the host `number`."""
    return f"host-{number}"
