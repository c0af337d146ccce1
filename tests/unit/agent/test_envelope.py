"""Which messages are compressed."""

from gossip.agent.node.envelope import Envelope
from gossip.wire.messages import USER

STATE = USER + bytes(10_000)


def test_datagram_is_not_compressed():
    assert Envelope(compress=True, keyring=None).packet([bytes(1000)], crc=False) == bytes(1000)


def test_state_is_compressed_only_on_slow_networks():
    sizes = {
        compress: len(Envelope(compress=compress, keyring=None).stream(STATE, reply=False))
        for compress in (True, False)
    }
    assert sizes[True] < sizes[False] / 10
