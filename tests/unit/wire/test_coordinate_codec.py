"""Tests of the coordinate payload of acks, using acks recorded from a real Serf agent."""

import json
from contextlib import suppress
from math import inf, nan

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgpack import packb

from gossip.errors import RemoteProtocolError
from gossip.wire.coordinate_codec import (
    DIMENSIONS,
    MAX_ERROR,
    MAX_EXTENT,
    Coordinate,
    decode_coordinate,
    encode_coordinate,
)
from tests.support.paths import ROOT

VECTORS = json.loads((ROOT / "tests" / "vectors" / "udp_packets.json").read_text())
VEC = [0.0] * DIMENSIONS
HERE = {"Adjustment": 0.0, "Error": 1.5, "Height": 1e-5, "Vec": VEC}


def recorded_acks():
    """Return the payload and the annotation of each recorded ack that has a coordinate."""

    def walk(node):
        if isinstance(node, dict):
            if "coordinate" in node:
                yield bytes.fromhex(node["body"]["Payload"]["hex"]), node["coordinate"]
            for inner in node.values():
                yield from walk(inner)
        elif isinstance(node, list):
            for inner in node:
                yield from walk(inner)

    return list(walk([vector["decoded"] for vector in VECTORS]))


def payload(**fields):
    return b"\x01" + packb(HERE | fields, use_bin_type=False)


def test_serfs_acks_are_read_and_written_byte_for_byte():
    acks = recorded_acks()
    assert len(acks) >= 14
    for data, expected in acks:
        coordinate = decode_coordinate(data)
        assert coordinate.vec == tuple(expected["Vec"])
        assert (coordinate.error, coordinate.height) == (expected["Error"], expected["Height"])
        assert coordinate.adjustment == expected["Adjustment"]
        assert encode_coordinate(coordinate) == data


def test_integers_are_accepted_in_place_of_floats():
    assert decode_coordinate(payload(Error=1, Height=0)).error == 1.0


def test_a_field_that_is_missing_is_zero():
    assert decode_coordinate(b"\x01" + packb({"Vec": VEC})) == Coordinate((0.0,) * DIMENSIONS, 0.0, 0.0, 0.0)


@pytest.mark.parametrize("data", [b"", b"\x02" + packb(HERE), b"\x00"])
def test_another_version_is_rejected(data):
    with pytest.raises(RemoteProtocolError, match=r"ack payload of version \w+: expected 01"):
        decode_coordinate(data)


@pytest.mark.parametrize(
    "fields",
    [
        {"Vec": None},
        {"Vec": VEC[1:]},
        {"Vec": [*VEC, 0.0]},
        {"Vec": [nan, *VEC[1:]]},
        {"Vec": [1e300, *VEC[1:]]},
        {"Vec": [MAX_EXTENT, 0.001, *VEC[2:]]},
        {"Vec": [-MAX_EXTENT - 0.001, *VEC[1:]]},
        {"Error": nan},
        {"Error": MAX_ERROR + 1e-9},
        {"Error": -1e-9},
        {"Height": inf},
        {"Height": -1e-9},
        {"Height": MAX_EXTENT + 1e-9},
        {"Adjustment": -inf},
        {"Adjustment": MAX_EXTENT + 1e-9},
        {"Adjustment": -MAX_EXTENT - 1e-9},
    ],
)
def test_an_out_of_range_coordinate_is_rejected(fields):
    with pytest.raises(RemoteProtocolError, match="coordinate with"):
        decode_coordinate(payload(**fields))


@pytest.mark.parametrize("fields", [{"Error": "1"}, {"Vec": ["0"] * 8}, {"Height": True}, {"Vec": 8}])
def test_non_numeric_values_are_rejected(fields):
    with pytest.raises(RemoteProtocolError):
        decode_coordinate(payload(**fields))


@pytest.mark.parametrize(
    "fields",
    [
        {"Vec": [-MAX_EXTENT, *VEC[1:]]},
        {"Error": 0.0},
        {"Height": MAX_EXTENT},
        {"Adjustment": -MAX_EXTENT},
    ],
)
def test_a_coordinate_at_the_limit_is_accepted(fields):
    assert decode_coordinate(payload(**fields)).is_possible


@given(st.lists(st.floats(), min_size=7, max_size=9), st.floats(), st.floats(), st.floats())
def test_any_numbers_give_either_a_valid_coordinate_or_an_error(vec, error, up, shift):
    with suppress(RemoteProtocolError):
        assert decode_coordinate(payload(Vec=vec, Error=error, Height=up, Adjustment=shift)).is_possible


@given(st.binary(max_size=200))
def test_arbitrary_bytes_raise_only_remote_protocol_error(data):
    for candidate in (data, b"\x01" + data):
        with suppress(RemoteProtocolError):
            decode_coordinate(candidate)
