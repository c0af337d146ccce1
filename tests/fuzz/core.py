"""Fuzz targets in the protocol core: the messages that other members send."""

from random import Random

from gossip.errors import RemoteProtocolError
from gossip.serf.anti_entropy import read_state
from gossip.serf.chunked_merge import split_into_chunks
from gossip.serf.config import SerfConfig
from gossip.serf.node import LocalMember, SerfNode
from gossip.wire.address import Address
from gossip.wire.codec import encode
from gossip.wire.messages import PushPull, UserMessage
from gossip.wire.packet import unseal
from gossip.wire.serf_codec import encode_serf
from gossip.wire.serf_messages import Query
from gossip.wire.stream import StreamReader
from tests.fuzz.corpus import recorded
from tests.fuzz.target import target
from tests.unit.serf.harness import past, state

PEER = Address("10.0.0.1", 7946)
LATER = (0.6, 2.0, 6.0, 30.0, 100.0)
"""The times, in seconds after an input, at which timers are run. They cover every timer that it can set."""


def _node() -> SerfNode:
    me = LocalMember("me", bytes((10, 0, 0, 9)), 7946, {"role": "web", "dc": "east"})
    return SerfNode(SerfConfig(), me, rng=Random(1), now=0.0)


def _run_timers(node: SerfNode) -> None:
    for now in LATER:
        node.handle_timeout(now)
        node.effects()


@target(RemoteProtocolError, seeds=lambda: recorded("udp_packets", "udp_probe_replies"))
def packets(data: bytes) -> None:
    """Handle an unencrypted datagram, and run the resulting timers."""
    node = _node()
    node.receive_packet(unseal(data, encryption=None), PEER, 0.0)
    _run_timers(node)


@target(RemoteProtocolError, seeds=lambda: recorded("tcp_streams", "tcp_probe_replies"))
def streams(data: bytes) -> None:
    """Handle the complete contents of a TCP stream."""
    reader = StreamReader(encryption=None)
    reader.receive_data(data)
    reader.receive_eof()
    message = reader.next_event()
    if isinstance(message, PushPull):
        node = _node()
        node.merge_remote_state(message, initiated=True, now=0.0)
        _run_timers(node)
    elif isinstance(message, UserMessage):
        _node().receive_user_message(message.payload, 0.0)


@target(RemoteProtocolError, seeds=lambda: [encode_serf(state(7, {"a": 3}, ["a"], 5, [past(4, "e")], 6))])
def push_pull_states(data: bytes) -> None:
    """Merge the Serf state of a push/pull in chunks."""
    node = _node()
    remote = PushPull(True, (), data)
    for chunk in split_into_chunks(remote, read_state(data), node.clocks, joining=True):
        node.merge_remote_state(chunk, initiated=True, now=0.0)
    _run_timers(node)


@target(RemoteProtocolError, seeds=lambda: [b"\x00\x91\xa2me", b"\x01\x82\xa4Expr\xa4^w.*\xa3Tag\xa4role"])
def query_filters(data: bytes) -> None:
    """Evaluate query filters. In `data` they are separated by 0xC1, which msgpack does not use."""
    filters = tuple(data.split(b"\xc1"))
    query = Query(5, 1, bytes((10, 0, 0, 1)), 7946, "n1", filters, 1, 0, 10**9, "uptime")
    _node().receive_packet([encode(UserMessage(encode_serf(query)))], PEER, 0.0)
