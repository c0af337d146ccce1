"""Connects a `Crowd` to a real agent. One UDP socket and one listener serve all addresses (ip(7)).

This needs its own network namespace, because it binds all addresses and never closes its sockets.
"""

import socket
import struct
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import cycle
from threading import Thread

from benchmarks.growth.crowd import GOSSIP_PORT, Crowd
from gossip.agent.node.envelope import Envelope
from gossip.wire.address import Address
from gossip.wire.codec import encode, encode_push_pull
from gossip.wire.messages import Ack, Ping
from gossip.wire.stream import StreamReader

DATAGRAMS_PER_SECOND = 50
"""About three times what a member receives while all members gossip with the LAN profile."""
IP_PKTINFO = 8
PACKET_INFO = struct.Struct("I4s4s")
"""Linux's ``in_pktinfo``: the interface, the local address, and the destination in the header."""
STREAM_TIMEOUT = 30.0


class CrowdSockets:
    """Responds for all running members of `crowd`, in background threads."""

    def __init__(self, crowd: Crowd, agent: Address, envelope: Envelope) -> None:
        self._crowd = crowd
        self._agent = agent
        self._envelope = envelope
        self._listener = socket.create_server(("", GOSSIP_PORT))
        self._datagrams = socket.socket(type=socket.SOCK_DGRAM)
        self._datagrams.setsockopt(socket.IPPROTO_IP, IP_PKTINFO, 1)
        self._datagrams.bind(("", GOSSIP_PORT))
        Thread(target=self._serve_datagrams, daemon=True).start()
        Thread(target=self._accept_streams, daemon=True).start()

    def deliver(self, datagrams: Iterable[Sequence[bytes]]) -> None:
        """Send `datagrams` to the agent, each from another member."""
        for parts, sender in zip(datagrams, cycle(self._crowd.senders)):
            self._send(parts, sender.alive.addr)
            time.sleep(1 / DATAGRAMS_PER_SECOND)

    def _send(self, parts: Sequence[bytes], source: bytes) -> None:
        control = (socket.IPPROTO_IP, IP_PKTINFO, PACKET_INFO.pack(0, source, b""))
        datagram = self._envelope.packet(parts, crc=False)
        self._datagrams.sendmsg([datagram], [control], 0, (self._agent.host, self._agent.port))

    def _serve_datagrams(self) -> None:
        while True:
            datagram, [(_, _, info)], *_ = self._datagrams.recvmsg(65536, socket.CMSG_SPACE(PACKET_INFO.size))
            *_, recipient = PACKET_INFO.unpack(info)
            if not self._crowd.is_running(socket.inet_ntoa(recipient)):
                continue
            parts = self._envelope.open_packet(datagram, time.monotonic())
            if replies := list(filter(None, map(self._crowd.reply_to, parts))):
                self._send(replies, recipient)

    def _accept_streams(self) -> None:
        while True:
            stream, _ = self._listener.accept()
            Thread(target=self._serve_stream, args=(stream,), daemon=True).start()

    def _serve_stream(self, stream: socket.socket) -> None:
        reader = StreamReader(encryption=self._envelope.keyring)
        with stream, suppress(OSError):
            stream.settimeout(STREAM_TIMEOUT)
            while data := stream.recv(65536):
                if not self._crowd.is_running(stream.getsockname()[0]):
                    continue  # a vanished host does not close the connection either
                reader.receive_data(data)
                if (request := reader.next_event()) is None:
                    continue
                if isinstance(request, Ping):
                    reply = encode(Ack(request.seq))
                else:
                    reply = encode_push_pull(self._crowd.state())
                stream.sendall(self._envelope.stream(reply, reply=True))
                return
