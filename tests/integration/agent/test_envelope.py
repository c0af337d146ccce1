"""What is compressed."""

from gossip.agent.node.envelope import Envelope
from gossip.wire.messages import USER

STATE = USER + bytes(10_000)


def test_a_datagram_is_sent_as_it_is():
    assert Envelope(compress=True, keyring=None).packet([bytes(1000)], crc=False) == bytes(1000)


def test_a_state_is_compressed_where_the_network_is_slower_than_the_compression():
    sizes = {
        compress: len(Envelope(compress=compress, keyring=None).stream(STATE, reply=False))
        for compress in (True, False)
    }
    assert sizes[True] < sizes[False] / 10
