"""Fuzz tests: arbitrary input raises only `RemoteProtocolError`, and memory use stays bounded.

The corpus is the recorded traffic, both complete and with its outer layers removed. Without the unwrapped
copies, checksums and authentication tags would reject nearly every mutation before it reached an inner layer.
"""

import random
import tracemalloc

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gossip.errors import RemoteProtocolError
from gossip.wire.codec import decode, decode_gossip
from gossip.wire.compression import pack_compressed
from gossip.wire.keyring import Keyring
from gossip.wire.messages import PushPull, UserMessage
from gossip.wire.packet import unseal
from gossip.wire.serf_codec import cached_serf_gossip, decode_serf, decode_serf_gossip
from gossip.wire.stream import StreamReader
from tests.unit.wire.padding import encrypt_as
from tests.unit.wire.recorded import keyring_of, load, streams
from tests.unit.wire.vectors_harness import plaintext

pytestmark = pytest.mark.rounds
GENERATED = 200 * settings().max_examples
KEYS = Keyring([b"k" * 16])


def try_serf(payload):
    """Decode `payload` in every way that a node does, ignoring protocol errors."""
    for decoder in (decode_serf, decode_serf_gossip):
        try:
            decoder(payload)
        except RemoteProtocolError:
            continue


def try_packet(datagram, encryption=None):
    """Unpack and decode `datagram` as a node does. Return the number of valid messages."""
    try:
        parts = unseal(datagram, encryption=encryption)
    except RemoteProtocolError:
        return 0
    messages = 0
    for part in parts:
        try:
            message = decode(part)
            messages += 1
            decode_gossip(part)
        except RemoteProtocolError:
            continue
        if isinstance(message, UserMessage):
            try_serf(message.payload)
    return messages


def try_stream(data, encryption=None):
    """Read `data` as a complete stream. Return whether it contained a valid message."""
    reader = StreamReader(encryption=encryption)
    try:
        reader.receive_data(data)
        message = reader.next_event()
        if message is None:
            reader.receive_eof()
            message = reader.next_event()
    except RemoteProtocolError:
        return False
    if isinstance(message, PushPull):
        try_serf(message.user_state)
    return True


def plain(entry):
    """Return the recorded datagram without encryption and checksum."""
    datagram, keys = bytes.fromhex(entry["hex"]), keyring_of(entry)
    data = keys.decrypt(datagram, b"") if keys else datagram
    return data[5:] if data[0] == 12 else data


PACKETS = load("udp_packets") + load("udp_probe_replies")
DATAGRAMS = sorted({bytes.fromhex(entry["hex"]) for entry in PACKETS} | {plain(entry) for entry in PACKETS})
PARTS = sorted({part for entry in PACKETS for part in unseal(plain(entry), encryption=None)})
STREAMS = sorted(
    {data for _, data, _, _ in streams()}
    | {plaintext(data, written)[0] for _, data, _, written in streams() if isinstance(written, dict) and data}
)
INTERESTING_BYTES = bytes.fromhex("00010406070809 0a0c 7f808f909fa0bf c0c1c4c9cfd3d9dbdcdddedfff")
"""Message type bytes, and the msgpack bytes that start a long value."""


def mutated(rng, corpus):
    """Return a message from `corpus` with up to four small random mutations."""
    data = bytearray(rng.choice(corpus))
    for _ in range(rng.randrange(5)):
        index = rng.randrange(len(data) + 1)
        match rng.randrange(6):
            case 0:
                data[index : index + 1] = bytes((rng.choice(INTERESTING_BYTES),))
            case 1:
                data[index:index] = rng.choice(INTERESTING_BYTES).to_bytes() * rng.choice((1, 2, 8, 600))
            case 2:
                del data[index : index + rng.randrange(20)]
            case 3:
                other = rng.choice(corpus)
                start = rng.randrange(len(other) + 1)
                data[index:index] = other[start : start + rng.randrange(40)]
            case 4:
                data[index : index + 4] = rng.randbytes(rng.randrange(9))
            case 5:
                data = data[:index]
    return bytes(data)


def generated(rng):
    """Yield mutated datagrams and streams alternately, both bare and wrapped in an outer layer."""
    while True:
        yield try_packet, mutated(rng, PARTS if rng.random() < 0.5 else DATAGRAMS)
        yield try_stream, mutated(rng, STREAMS)
        yield try_packet, b"\x07\x02" + b"\x00\x30\x00\x40" + mutated(rng, PARTS) + mutated(rng, PARTS)
        yield try_stream, pack_compressed(mutated(rng, STREAMS)[:200])


def test_mutated_datagrams_and_streams_raise_only_remote_protocol_error():
    rng = random.Random(20_241_122)
    accepted = 0
    source = generated(rng)
    for _ in range(GENERATED):
        try_decode, data = next(source)
        accepted += try_decode(data)
    # Check that a good share of the inputs reaches the innermost layer instead of being rejected early.
    assert accepted > GENERATED // 10


@pytest.mark.system
def test_generated_messages_keep_memory_bounded():
    rng = random.Random(7)
    source = generated(rng)
    decode_gossip.cache_clear()
    cached_serf_gossip.cache_clear()
    tracemalloc.start()
    try:
        for _ in range(3000):
            try_decode, data = next(source)
            try_decode(data)
        assert tracemalloc.get_traced_memory()[1] < 4 * 2**20
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize(("try_decode", "corpus"), [(try_packet, DATAGRAMS + PARTS), (try_stream, STREAMS)])
def test_every_recorded_message_can_be_truncated_at_any_byte(try_decode, corpus):
    for data in corpus:
        for length in range(len(data)):
            try_decode(data[:length])


@pytest.mark.parametrize(
    "entry", [entry for entry in PACKETS if "key_hex" in entry][:5], ids=lambda entry: entry["name"]
)
def test_a_truncated_encrypted_packet_yields_no_messages(entry):
    datagram, keys = bytes.fromhex(entry["hex"]), keyring_of(entry)
    assert try_packet(datagram, keys) > 0
    for length in range(len(datagram)):
        assert try_packet(datagram[:length], keys) == 0


@given(st.binary(max_size=400))
def test_arbitrary_datagrams_raise_only_remote_protocol_error(data):
    try_packet(data)
    try_packet(data, KEYS)


@given(st.binary(max_size=400))
def test_arbitrary_streams_raise_only_remote_protocol_error(data):
    try_stream(data)
    try_stream(data, KEYS)


@given(
    st.sampled_from([b"\x00", b"\x01", b"\x02", b"\x03", b"\x04", b"\x05", b"\x08", b"\x0b"]),
    st.binary(max_size=100),
)
def test_arbitrary_bodies_of_a_known_type_raise_only_remote_protocol_error(kind, body):
    try_packet(kind + body)
    try_stream(kind + body)


@given(st.sampled_from([bytes((kind,)) for kind in range(10)]), st.binary(max_size=100))
def test_arbitrary_serf_bodies_raise_only_remote_protocol_error(kind, body):
    try_serf(kind + body)


@given(st.sampled_from(DATAGRAMS + PARTS + STREAMS), st.data())
def test_a_recorded_message_with_changed_bytes_raises_only_remote_protocol_error(data, draw):
    index = draw.draw(st.integers(0, len(data)))
    changed = data[:index] + draw.draw(st.binary(max_size=6)) + data[index + draw.draw(st.integers(0, 6)) :]
    try_packet(changed)
    try_stream(changed)


@given(st.binary(max_size=400))
def test_arbitrary_correctly_encrypted_bytes_raise_only_remote_protocol_error(data):
    try_packet(KEYS.encrypt(bytes(12), data, b""), KEYS)
    try_packet(encrypt_as(KEYS, 0, bytes(12), data, b""), KEYS)
