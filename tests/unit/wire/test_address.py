"""Tests of the conversion between wire addresses and socket addresses."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.errors import RemoteProtocolError
from gossip.text.host_port import MAX_PORT
from gossip.wire.address import (
    ADDRESS_CACHE_SIZE,
    Address,
    pack_address,
    pack_mapped_address,
    unpack_address,
    unusable_reason,
)

RAW4 = b"\x7f\0\0\x0b"
MAPPED = bytes(10) + b"\xff\xff" + RAW4
RAW6 = bytes(15) + b"\x01"


@pytest.mark.parametrize(
    ("raw", "text"), [(RAW4, "127.0.0.11:7946"), (MAPPED, "127.0.0.11:7946"), (RAW6, "[::1]:7946")]
)
def test_raw_bytes_are_converted_to_a_socket_address(raw, text):
    assert str(unpack_address(raw, 7946)) == text


@given(st.ip_addresses())
def test_an_address_round_trips_and_mapped_ipv4_becomes_plain_ipv4(ip):
    mapped = getattr(ip, "ipv4_mapped", None)
    address = unpack_address(pack_address(str(ip)), 1)
    assert address == Address(str(mapped or ip), 1)


@pytest.mark.parametrize("length", [0, 3, 5, 15, 17])
def test_an_address_has_4_or_16_bytes(length):
    with pytest.raises(RemoteProtocolError, match=f"address of {length} bytes with port 1"):
        unpack_address(bytes(length), 1)


def test_ports_end_at_65535():
    assert unpack_address(RAW4, MAX_PORT).port == MAX_PORT
    for port in (-1, MAX_PORT + 1):
        with pytest.raises(RemoteProtocolError, match=f"with port {port}"):
            unpack_address(RAW4, port)


def test_a_host_name_is_rejected():
    with pytest.raises(ValueError, match="localhost"):
        pack_address("localhost")


@pytest.mark.parametrize(("host", "raw"), [("127.0.0.11", MAPPED), ("::1", RAW6)])
def test_an_automatically_chosen_address_uses_the_16_byte_form_like_serf(host, raw):
    assert pack_mapped_address(host) == raw


def test_the_address_cache_is_bounded():
    for number in range(ADDRESS_CACHE_SIZE + 1):
        unpack_address(number.to_bytes(4, "big"), 1)
    assert unpack_address.cache_info().currsize == ADDRESS_CACHE_SIZE


@pytest.mark.parametrize(
    ("host", "what"),
    [
        ("10.0.0.1", ""),
        ("127.0.0.1", ""),
        ("2001:db8::1", ""),
        ("0.0.0.0", "unspecified"),
        ("::", "unspecified"),
        ("239.1.2.3", "multicast"),
        ("ff02::1", "multicast"),
        ("::ffff:224.0.0.1", "multicast"),
        ("255.255.255.255", "broadcast"),
        ("169.254.169.254", "a metadata service"),
        ("fd00:ec2::254", "a metadata service"),
        ("169.254.169.253", ""),
    ],
)
def test_misfit_describes_addresses_that_do_not_identify_one_host(host, what):
    assert unusable_reason(host) == what
