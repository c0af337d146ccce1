"""Tests that `ObjectReader` handles any chunking, and uses memory in proportion to its input."""

import tracemalloc
from contextlib import suppress

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.errors import RemoteProtocolError
from gossip.wire.object_reader import CHUNK_BYTES, ObjectReader

SCALARS = (
    st.none() | st.booleans() | st.integers(-(2**63), 2**64 - 1) | st.text(max_size=5) | st.binary(max_size=5)
)
VALUES = st.recursive(
    SCALARS, lambda each: st.lists(each, max_size=4) | st.dictionaries(st.text(max_size=3), each, max_size=4)
)


def new_reader(*, max_bytes: int = 4096, max_items: int = 4096, max_lists: int = 64) -> ObjectReader:
    return ObjectReader(max_bytes=max_bytes, max_items=max_items, max_lists=max_lists)


def objects(reader: ObjectReader, data: bytes) -> list[object]:
    reader.receive_data(data)
    found = []
    while (made := reader.next_object()) is not None:
        found += made
    return found


@given(st.lists(VALUES, max_size=4), st.integers(1, 9))
def test_objects_round_trip_with_any_chunk_size(values, size):
    data = b"".join(map(msgpack.packb, values))
    reader = new_reader(max_lists=1000)
    found = [made for at in range(0, len(data), size) for made in objects(reader, data[at : at + size])]
    assert found == values
    assert reader.position == len(data)


@given(
    st.lists(
        st.sampled_from([b"\xdc\x10\x00", b"\x91", b"\x81", b"\xde\x10\x00", b"\xdd\xff\xff\xff\xff", b"a"])
    )
)
def test_memory_use_is_proportional_to_the_input(parts):
    data = b"".join(parts * 20)[:4000]
    reader = new_reader()
    tracemalloc.start()
    try:
        with suppress(RemoteProtocolError):
            objects(reader, data)
        assert tracemalloc.get_traced_memory()[1] < 200_000 + 100 * len(data)
    finally:
        tracemalloc.stop()


@given(st.binary(max_size=200))
def test_any_bytes_are_objects_or_rejected(data):
    with suppress(RemoteProtocolError):
        objects(new_reader(), data)


@pytest.mark.parametrize("data", [b"\xc1", b"\x91\xc1", b"\x91" * 2000, b"\x81\x90\x01", b"\xd4\x05a"])
def test_invalid_msgpack_is_rejected(data):
    """The inputs are a reserved byte, excessive nesting, a list as a map key, and an extension type."""
    with pytest.raises(RemoteProtocolError, match="bytes are not a valid message"):
        objects(new_reader(), data)


def test_the_number_of_lists_and_maps_per_object_is_limited():
    assert objects(new_reader(max_lists=3), msgpack.packb([[], {}])) == [[[], {}]]
    with pytest.raises(RemoteProtocolError, match="more than 3 lists and maps"):
        objects(new_reader(max_lists=3), msgpack.packb([[], {}, []]))


def test_the_number_of_items_per_list_is_limited():
    assert objects(new_reader(max_items=3), msgpack.packb([1, 2, 3])) == [[1, 2, 3]]
    with pytest.raises(RemoteProtocolError, match="exceeds max_array_len"):
        objects(new_reader(max_items=3), msgpack.packb([1, 2, 3, 4]))


def test_an_endless_object_is_rejected_at_the_size_limit():
    reader = new_reader(max_bytes=100)
    endless = b"\xdc\x10\x00" + b"\xc0" * 97  # an unfinished list of 4096 items
    for byte in endless:
        assert objects(reader, bytes((byte,))) == []
    with pytest.raises(RemoteProtocolError, match="longer than 100 bytes"):
        objects(reader, b"\xc0")


def test_an_object_may_be_as_long_as_the_limit():
    assert objects(new_reader(max_bytes=100), b"\xc4\x62" + bytes(98)) == [bytes(98)]
    with pytest.raises(RemoteProtocolError, match="longer than 100 bytes"):
        objects(new_reader(max_bytes=100), b"\xc4\x63" + bytes(99))


def test_overfilling_the_buffer_is_rejected():
    reader = new_reader(max_bytes=100)
    reader.receive_data(b"\xc0" * (CHUNK_BYTES + 100))
    with pytest.raises(RemoteProtocolError, match="longer than 100 bytes"):
        reader.receive_data(b"\xc0")


def test_many_short_objects_in_one_chunk_do_not_exceed_the_size_limit():
    assert objects(new_reader(max_bytes=10), b"\xc0" * CHUNK_BYTES) == [None] * CHUNK_BYTES
