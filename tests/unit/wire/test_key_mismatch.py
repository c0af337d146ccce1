"""A stream from an agent with another key differs from the bytes of a port scanner."""

from itertools import permutations

import pytest

from gossip.errors import RemoteProtocolError
from gossip.wire.codec import encode, encode_push_pull
from gossip.wire.keyring import Keyring
from gossip.wire.messages import ErrorMessage, Ping, PushPull
from gossip.wire.stream import StreamReader, seal_stream
from tests.unit.wire.scanner_probes import PROBES

KEYRINGS = [None, Keyring([b"a" * 16]), Keyring([b"b" * 16])]
MESSAGES = [encode(Ping(1, "a")), encode(ErrorMessage("no")), encode_push_pull(PushPull(True, (), b""))]


def is_key_mismatch(data, keyring):
    reader = StreamReader(encryption=keyring)
    reader.receive_data(data)
    reader.receive_eof()
    with pytest.raises(RemoteProtocolError):
        reader.next_event()
    return reader.is_key_mismatch


@pytest.mark.parametrize("compress", [False, True])
@pytest.mark.parametrize(("ours", "theirs"), list(permutations(KEYRINGS, 2)))
def test_another_key_or_no_key_is_a_mismatch(ours, theirs, compress):
    for message in MESSAGES:
        assert is_key_mismatch(
            seal_stream(message, compress=compress, encryption=theirs, nonce=bytes(12)), ours
        )


@pytest.mark.parametrize("ours", KEYRINGS[:2])
def test_other_protocols_are_not_a_mismatch(ours):
    assert [probe for probe in PROBES if is_key_mismatch(probe, ours)] == []
