"""Tests of LZW compression, including vectors produced by Go's `compress/lzw`."""

import tracemalloc
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.errors import RemoteProtocolError
from gossip.wire.lzw import CLEAR, END, MAX_EARLY_CLEARS, compress, decompress
from tests.unit.wire.lzw_writer import pack_codes, without_repeated_pairs, zeros
from tests.unit.wire.recorded import load, parametrized

CASES = [(bytes.fromhex(each["decoded"]["plain_hex"]), bytes.fromhex(each["hex"])) for each in load("lzw")]
RANDOM = next(plain for plain, _ in CASES if len(plain) == 6000)
REPETITIVE = next(plain for plain, _ in CASES if len(plain) == 50_000)


@pytest.mark.parametrize("entry", **parametrized(load("lzw")))
def test_compress_and_decompress_match_go_byte_for_byte(entry):
    plain, packed = bytes.fromhex(entry["decoded"]["plain_hex"]), bytes.fromhex(entry["hex"])
    assert compress(plain) == packed
    assert decompress(packed, len(plain)) == plain


@given(st.binary(max_size=3000) | st.text(alphabet="ab", max_size=5000).map(str.encode))
def test_compression_round_trips(data):
    assert decompress(compress(data), len(data)) == data


@pytest.mark.parametrize("codes_to_the_edge", [255, 767, 1791, 3838, 2 * 3838])
def test_data_round_trips_at_each_code_width_and_table_boundary(codes_to_the_edge):
    for length in range(codes_to_the_edge - 3, codes_to_the_edge + 4):
        data = without_repeated_pairs(length)
        assert decompress(compress(data), length) == data


def test_a_table_that_fills_on_the_last_byte_is_cleared_before_the_end_code():
    data = without_repeated_pairs(3838)
    assert compress(data) == pack_codes([CLEAR, *data, CLEAR, END])


def test_a_table_that_stays_full_is_still_read():
    # Writers other than Go's may keep using a full table instead of clearing it. No entries are added.
    literals = 2**12 - 256
    packed = pack_codes([CLEAR, *[0] * literals, 1, 2**12 - 1, END])
    assert decompress(packed, 5000) == bytes(literals) + b"\x01" + bytes(2)


@pytest.mark.parametrize("length", [0, 1, 5, 20_000_000])
def test_the_zeros_helper_produces_the_requested_zeros(length):
    assert decompress(zeros(length, b"ab"), length + 2) == b"ab" + bytes(length)


def test_bytes_after_the_end_are_ignored():
    assert decompress(compress(b"abab") + b"more", 4) == b"abab"


@pytest.mark.parametrize("plain", [b"", b"a", REPETITIVE])
def test_output_is_limited(plain):
    packed = compress(plain + b"x")
    assert decompress(packed, len(plain) + 1) == plain + b"x"
    with pytest.raises(RemoteProtocolError, match=f"gives more than {len(plain)} bytes"):
        decompress(packed, len(plain))


def test_a_missing_end_code_is_an_error():
    for packed in (
        b"",
        pack_codes([CLEAR]),
        pack_codes([CLEAR, 65]),
        compress(RANDOM)[:-2],
        compress(b"")[:-1],
    ):
        with pytest.raises(RemoteProtocolError, match="ends without its end code"):
            decompress(packed, 10_000)


@pytest.mark.parametrize("values", [(CLEAR, 258), (258,), (CLEAR, 65, 259), (CLEAR, 65, 66, 300)])
def test_a_code_that_is_not_in_the_table_is_an_error(values):
    with pytest.raises(RemoteProtocolError, match=f"has code {values[-1]}, but the table size is"):
        decompress(pack_codes([*values, END]), 10_000)


def test_a_code_may_refer_to_the_entry_that_it_defines():
    assert decompress(pack_codes([CLEAR, 65, 258, END]), 10) == b"AAA"


def test_clearing_the_table_early_is_limited():
    assert decompress(pack_codes([*[CLEAR] * MAX_EARLY_CLEARS, 65, END]), 10) == b"A"
    with pytest.raises(RemoteProtocolError, match="clears its table too often"):
        decompress(pack_codes([*[CLEAR] * (MAX_EARLY_CLEARS + 1), 65, END]), 10)


def test_clear_codes_for_a_full_table_are_not_limited():
    data = (RANDOM + RANDOM[::-1]) * 8
    assert decompress(compress(data), len(data)) == data


def test_a_decompression_bomb_uses_no_more_memory_than_the_limit_plus_a_table():
    packed = zeros(30 * 2**20)
    tracemalloc.start()
    try:
        with pytest.raises(RemoteProtocolError, match="gives more than 65536 bytes"):
            decompress(packed, 65_536)
        assert tracemalloc.get_traced_memory()[1] < 12 * 2**20
    finally:
        tracemalloc.stop()


@given(st.binary(max_size=200))
def test_any_bytes_decompress_or_are_an_error(data):
    with suppress(RemoteProtocolError):
        assert len(decompress(data, 1000)) <= 1000
