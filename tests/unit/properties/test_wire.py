"""The product writes and reads the bytes of `wire_oracle`. A round trip would hide a shared mistake."""

from functools import partial
from random import Random

import pytest

from gossip.errors import LocalProtocolError, RemoteProtocolError
from gossip.serf.tags import decode_tags, encode_tags
from gossip.wire import messages as swim
from gossip.wire import query_codec as queries
from gossip.wire import serf_messages as serf
from gossip.wire.address import pack_mapped_address, unpack_address
from gossip.wire.anti_replay import ReplayError, ReplayWindow
from gossip.wire.codec import decode, encode, encode_push_pull, padded_ping
from gossip.wire.coordinate_codec import Coordinate, decode_coordinate, encode_coordinate
from gossip.wire.keyring import Keyring
from gossip.wire.lzw import compress, decompress
from gossip.wire.packet import seal, unseal
from gossip.wire.serf_codec import decode_serf, encode_serf
from gossip.wire.stream import StreamReader, seal_stream
from tests.unit.properties import wire_oracle as oracle
from tests.unit.properties.models import BOTH, given_choices, model_test, raises_if, step
from tests.unit.properties.wire_oracle import message, pack
from tests.unit.wire.lzw_writer import without_repeated_pairs

U8 = (0, 1, 127, 128, 255)
U16 = (*U8, 256, 2**16 - 1)
U32 = (*U16, 2**16, 2**31, 2**32 - 1)
U64 = (*U32, 2**32, 2**63, 2**64 - 1)
NAMES = ("a", "", "B.é ", "\udcff", "n" * 31, "n" * 32, "n" * 256)
BLOBS = (b"", b"\x00", b"\xc0\xff", b"x" * 32, bytes(range(256)) * 2)
ADDRESSES = (b"\x0a\0\0\1", bytes(10) + b"\xff\xff\x0a\0\0\2", b"\xfd" + bytes(15))
VERSIONS = bytes((1, 5, 2, 3, 6, 4))
KEYS = (b"a" * 16, b"b" * 24, b"c" * 32)
LABELS = (b"", b"", b"blue", b"\xf4", b"l" * 255)
NONCE = bytes(range(12))
FIELDS = {
    "number": U32,
    "name": NAMES,
    "other": NAMES,
    "addr": ADDRESSES,
    "port": U16,
    "blob": BLOBS,
    "flag": BOTH,
}
ENVELOPES = {"compress": BOTH, "key": (None, *KEYS), "label": LABELS, "version": (1, 0)}


def check_codec(write, read, value, kind, **fields):
    """Check both directions, and the other forms that Go reads."""
    assert write(value) == message(kind, **fields)
    assert read(message(kind, **fields)) == value
    assert read(message(kind, **fields, Unknown=[{"a": 1}]) + b"\xc1") == value
    assert read(message(kind, **{key: each for key, each in fields.items() if each not in (0, "")})) == value
    for key, each in fields.items():
        with pytest.raises(RemoteProtocolError):
            read(message(kind, **fields | {key: True if type(each) is int else 2}))
    for key, bits in {"SeqNo": 32, "Incarnation": 32, "ID": 32, "Port": 16, "RelayFactor": 8}.items():
        for invalid in (-1, 2**bits) if key in fields else ():
            with pytest.raises(RemoteProtocolError):
                read(message(kind, **fields | {key: invalid}))


@given_choices(60, **FIELDS, source=(b"", *ADDRESSES), source_port=(0, 7946))
def test_memberlist_messages_match_the_oracle(
    number, name, other, addr, port, blob, flag, source, source_port
):
    check = partial(check_codec, encode, decode)
    sender = {"SourceAddr": source, "SourcePort": source_port, "SourceNode": other}
    given = {key: value for key, value in sender.items() if value}
    ping = swim.Ping(number, name, *sender.values())
    check(ping, 0, SeqNo=number, Node=name, **given)
    indirect = swim.IndirectPing(number, addr, port, name, flag, *sender.values())
    check(indirect, 1, SeqNo=number, Target=addr, Port=port, Node=name, Nack=flag, **given)
    for payload in (blob, None):
        check(swim.Ack(number, payload), 2, SeqNo=number, Payload=payload)
    check(swim.Suspect(number, name, other), 3, Incarnation=number, Node=name, From=other)
    alive = swim.Alive(number, name, addr, port, blob, VERSIONS)
    check(alive, 4, Incarnation=number, Node=name, Addr=addr, Port=port, Meta=blob, Vsn=VERSIONS)
    check(swim.Dead(number, name, other), 5, Incarnation=number, Node=name, From=other)
    check(swim.Nack(number), 11, SeqNo=number)
    assert decode(b"\x04" + pack([number, name, list(addr), port, blob, VERSIONS + b"\1"])) == alive
    text = unpack_address(addr, port).host
    assert text == ("10.0.0.1", "10.0.0.2", "fd00::")[ADDRESSES.index(addr)]
    assert pack_mapped_address(text) == (bytes(10) + b"\xff\xff" + addr)[-16:]
    padded = padded_ping(ping, 1400, bytes)
    assert (len(padded), decode(padded)) == (1400, ping)


@given_choices(60, **FIELDS, time=U64, relays=U8, timeout=(0, 10**9, -33, 2**63 - 1))
def test_serf_messages_match_the_oracle(number, name, other, addr, port, blob, flag, time, relays, timeout):
    check = partial(check_codec, encode_serf, decode_serf)
    check(serf.LeaveIntent(time, name, flag), 0, LTime=time, Node=name, Prune=flag)
    check(serf.JoinIntent(time, name), 1, LTime=time, Node=name)
    check(serf.UserEvent(time, name, blob, flag), 3, LTime=time, Name=name, Payload=blob or None, CC=flag)
    filters = (blob, b"f") if flag else ()
    check(
        serf.Query(time, number, addr, port, other, filters, 3, relays, timeout, name, blob), 4,
        LTime=time, ID=number, Addr=addr, Port=port, SourceNode=other, Filters=filters or None, Flags=3,
        RelayFactor=relays, Timeout=timeout, Name=name, Payload=blob or None,
    )  # fmt: skip
    response = serf.QueryResponse(time, number, name, 1, blob)
    check(response, 5, LTime=time, ID=number, From=name, Flags=1, Payload=blob)

    past = serf.PastEvents(time, (serf.PastEvent(name, blob), serf.PastEvent(other)))
    slot = {
        "LTime": time,
        "Events": [{"Name": name, "Payload": blob or None}, {"Name": other, "Payload": None}],
    }
    state = serf.SerfPushPull(time, {name: time}, (other,), number, (past, past), port)
    fields = {"LTime": time, "StatusLTimes": {name: time}, "LeftMembers": [other]}
    fields |= {"EventLTime": number, "QueryLTime": port}
    check(state, 2, **fields, Events=[slot, slot])
    empty = [None] * relays
    assert decode_serf(message(2, **fields, Events=[*empty, slot, None, slot, *empty])) == state


@given_choices(40, **FIELDS)
def test_query_payloads_match_the_oracle(number, name, other, addr, port, blob, flag):
    check_codec(
        queries.encode_filter, queries.decode_filter, queries.TagFilter(name, other), 1, Tag=name, Expr=other
    )
    assert queries.encode_filter(queries.NodeFilter((name, other))) == b"\0" + pack([name, other])
    check_codec(queries.encode_key_request, queries.decode_key_request, blob, 7, Key=blob)
    check = partial(check_codec, queries.encode_key_response, queries.decode_key_response)
    check(
        queries.KeyResponse(flag, name, ("k",), other),
        8,
        Result=flag,
        Message=name,
        Keys=["k"],
        PrimaryKey=other,
    )
    relay = queries.RelayedMessage(addr, port, name, b"\5" + blob)
    data = pack({"DestAddr": {"IP": addr, "Port": port, "Zone": ""}, "DestName": name}) + relay.message
    assert (queries.encode_relay(relay), queries.decode_relay(data)) == (data, relay)
    member = queries.KnownMember(
        name=name, addr=addr, port=port, tags={other: name}, status=4, versions=VERSIONS
    )
    data = message(
        6, Name=name, Addr=addr, Port=port, Tags={other: name}, Status=4,
        ProtocolMin=1, ProtocolMax=5, ProtocolCur=2, DelegateMin=3, DelegateMax=6, DelegateCur=4,
    )  # fmt: skip
    assert queries.encode_conflict_response(member) == data
    assert (queries.decode_conflict_response(data), queries.decode_conflict_status(data)) == ((addr, port), 4)
    vector = (number / 2**32, *[0.5] * 7)
    coordinate = Coordinate(vector, error=1.5, adjustment=-0.25, height=0.125)
    data = message(1, Vec=vector, Error=1.5, Adjustment=-0.25, Height=0.125)
    assert (encode_coordinate(coordinate), decode_coordinate(data)) == (data, coordinate)


@given_choices(30, name=NAMES, size=(511, 512, 513))
def test_tags_match_the_oracle_up_to_512_bytes(name, size):
    tags = {"z": "x" * 32, name: ""}
    tags["z"] += "x" * (size - 1 - len(pack(tags)))
    assert decode_tags(b"\xff" + pack(tags)) == tags
    assert decode_tags(b"web") == {"role": "web"}
    with raises_if(size > 512, LocalProtocolError):
        assert encode_tags(tags) == b"\xff" + pack(tags)


@given_choices(20, codes=(1, 255, 767, 1791, 3838), seed=range(256), letters=(1, 2, 16, 256))
def test_lzw_matches_the_oracle_at_each_code_width(codes, seed, letters):
    noise = bytes(Random(seed).choices(range(letters), k=3 * codes))
    for data in (noise, *map(without_repeated_pairs, (codes - 1, codes, codes + 1))):
        packed = oracle.lzw(data)
        assert compress(data) == packed
        assert decompress(packed, len(data)) == data
    with pytest.raises(RemoteProtocolError):
        decompress(packed, len(data) - 1)


def keyring(*keys):
    return Keyring(keys) if all(keys) else None


@given_choices(
    200, **ENVELOPES, crc=BOTH, count=(1, 1, 2, 3, 127), size=(*range(17), 300), damaged=range(1, 6)
)
def test_packets_match_the_oracle_with_all_layers_combined(
    compress, key, label, version, crc, count, size, damaged
):
    parts = [bytes([8, number]) + b"\1" * (size if number < 3 else 0) for number in range(count)]
    layers = {"compress": compress, "crc": crc, "nonce": NONCE, "label": label}
    assert seal(parts, encryption=keyring(key, KEYS[0]), **layers) == oracle.packet(parts, key=key, **layers)
    datagram, keys = oracle.packet(parts, key=key, version=version, **layers), keyring(KEYS[0], key)
    assert unseal(datagram, encryption=keys, label=label) == parts
    bare = datagram[2 + len(label) :] if label else datagram
    assert unseal(bare, encryption=keys, label=label, header=b"") == parts
    for other in {b"", b"blu", b"blues", b"pink"} - {label}:
        with pytest.raises(RemoteProtocolError):
            unseal(datagram, encryption=keys, label=other)
    with pytest.raises(RemoteProtocolError):
        unseal(datagram, encryption=keyring(b"x" * 16), label=label)
    if crc or key:
        changed = bytearray(datagram)
        changed[-damaged] ^= 1
        with pytest.raises(RemoteProtocolError):
            unseal(bytes(changed), encryption=keys, label=label)


@given_choices(40, depth=range(1, 6), compresses=BOTH, cut=range(4))
def test_nested_and_truncated_packets_keep_their_complete_messages_in_order(depth, compresses, cut):
    data, leaves = oracle.compound([b"\x08a", b"", b"\x08b", b"\x08c"]), [b"\x08a", b"\x08b", b"\x08c"]
    data = data[: len(data) - cut]
    leaves = leaves[: (6 - cut) // 2] if depth <= 4 else [data]
    for level in range(1, depth):
        if level % 2 == compresses:
            data = oracle.compressed(data)
        else:
            data, leaves = oracle.compound([b"\x08<", data, b"\x08>"]), [b"\x08<", *leaves, b"\x08>"]
    assert unseal(data, encryption=None) == leaves


@given_choices(100, **ENVELOPES, **FIELDS, reply=BOTH, chunk=(10**6, 1, 7, 4096), rows=(0, 1, 4, 9))
def test_streams_match_the_oracle_with_all_layers_combined(
    compress, key, label, version, number, name, other, addr, port, blob, flag, reply, chunk, rows
):
    def push_pull(entries):
        return (
            message(6, Nodes=len(entries), UserStateLen=len(blob), Join=flag)
            + b"".join(map(pack, entries))
            + blob
        )

    states = [swim.MemberState[state] for state in ("ALIVE", "SUSPECT", "DEAD", "LEFT")]
    nodes = tuple(
        swim.NodeState(name, addr, port, blob, number, states[n % 4], VERSIONS) for n in range(rows)
    )
    entry = {"Name": name, "Addr": addr, "Port": port, "Meta": blob, "Incarnation": number, "Vsn": VERSIONS}
    entries = [entry | {"State": n % 4} for n in range(rows)]
    invalid = [{"Addr": addr, "State": 4}, {"Addr": b"12345"}, {"Addr": addr, "Vsn": b"12345"}]
    assert encode_push_pull(swim.PushPull(flag, nodes, blob)) == push_pull(entries)
    layers = {"compress": compress, "nonce": NONCE, "label": label, "reply": reply}
    for value, data in (
        (swim.PushPull(flag, nodes, blob), push_pull(invalid + entries)),
        (swim.UserMessage(blob), message(8, UserMsgLen=len(blob)) + blob),
        (swim.ErrorMessage(other), message(13, Error=other)),
    ):
        sent = seal_stream(data, encryption=keyring(key, KEYS[0]), **layers)
        assert sent == oracle.stream(data, key=key, **layers)
        sent = oracle.stream(data, key=key, version=version, **layers)
        envelope = {"encryption": keyring(KEYS[0], key), "label": label, "header": b"" if reply else None}
        assert read_stream(sent, chunk, **envelope) == value
        # Encryption and compression hide the chunks from the parser.
        assert read_stream(data, chunk, encryption=None) == value
    for mismatch in ({"encryption": keyring(b"x" * 16)}, {"header": b"pink"}, {"header": b"blu"}):
        with pytest.raises(RemoteProtocolError):
            read_stream(sent, chunk, **envelope | mismatch)


def read_stream(data, chunk, **envelope):
    reader = StreamReader(**envelope)
    for start in range(0, len(data), chunk):
        assert reader.next_event() is None
        reader.receive_data(data[start : start + chunk])
    return reader.next_event()


class KeysAndReplays:
    """Sections 4.3 and 4.4."""

    @step(start=(0.0, 1000.0))
    def __init__(self, start):
        self.keys, self.seen_at, self.now = [KEYS[0]], {}, start
        self.keyring, self.window = Keyring(self.keys), ReplayWindow()

    @step(key=KEYS)
    def add(self, key):
        self.keyring.add(key)
        if key not in self.keys:
            self.keys.append(key)

    @step(key=KEYS)
    def use(self, key):
        with raises_if(key not in self.keys, LocalProtocolError):
            self.keyring.use(key)
        self.keys.sort(key=lambda each: each != key)

    @step(key=KEYS)
    def remove(self, key):
        with raises_if(key == self.keys[0], LocalProtocolError):
            self.keyring.remove(key)
        if key in self.keys[1:]:
            self.keys.remove(key)

    @step(4, key=KEYS, after=(0, 1, 14, 29, 31))
    def receive(self, key, after):
        self.now += after
        nonce = len(self.seen_at).to_bytes(12)  # a rejected packet must not use up its nonce
        datagram = oracle.packet([b"\x08"], key=key, nonce=nonce)
        with raises_if(key not in self.keys, RemoteProtocolError):
            unseal(datagram, encryption=self.keyring, replays=self.window, now=self.now)
            self.seen_at[nonce] = self.now
            assert self.keyring.opened_with == key

    def check(self):
        assert list(self.keyring.keys) == self.keys
        recent = [nonce for nonce, at in self.seen_at.items() if self.now - at < 30]
        for nonce in recent[:1] + recent[-1:]:
            layers = {"compress": False, "nonce": nonce, "label": b""}
            datagram = oracle.packet([b"\x08"], key=self.keys[0], **layers)
            assert seal([b"\x08"], crc=False, encryption=self.keyring, **layers) == datagram
            with pytest.raises(ReplayError):
                unseal(datagram, encryption=self.keyring, replays=self.window, now=self.now)
            frame = oracle.stream(message(0, SeqNo=1), key=self.keys[0], reply=False, **layers)
            with pytest.raises(ReplayError):
                read_stream(frame, 100, encryption=self.keyring, replays=self.window)


test_primary_key_encrypts_and_no_replay_is_accepted_for_30_seconds = model_test(
    KeysAndReplays, runs=25, steps=40
)
