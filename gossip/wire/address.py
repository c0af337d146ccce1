"""Converts between wire addresses (raw bytes) and socket addresses (text).

An IPv4 address has two wire forms: 4 bytes, or 16 bytes when it is mapped into IPv6. Serf compares addresses
byte by byte, so a member's address is stored in exactly the form that the member advertised. This project
compares `Address` values instead, which are equal for both forms. Only this module converts between the bytes
and the text.
"""

from functools import lru_cache
from ipaddress import IPv4Address, IPv6Address, ip_address

from msgspec import Struct

from gossip.errors import RemoteProtocolError
from gossip.text.host_port import MAX_PORT, host_port

ADDRESS_CACHE_SIZE = 16_384
"""The size of the `unpack_address` cache. A pass over all members would miss a smaller cache every time."""


BROADCAST = IPv4Address("255.255.255.255")
ADDRESS_LENGTHS = (4, 16)
"""The valid lengths of a wire address: 4 bytes for IPv4, and 16 bytes for IPv6 or IPv4-mapped IPv6."""

MAPPED_PREFIX = bytes(10) + b"\xff\xff"
"""The first 12 bytes of an IPv4-mapped IPv6 address."""

METADATA_SERVICES = frozenset(
    map(
        ip_address,
        (
            *("169.254.169.254", "169.254.170.2", "fd00:ec2::254", "fd00:ec2::23"),  # AWS, ECS, EKS
            "fd20:ce::254",  # GCP
            "100.100.100.200",  # Alibaba
            "168.63.129.16",  # Azure
            "192.0.0.192",  # Oracle
        ),
    )
)
"""The addresses of cloud metadata services, which give credentials to any process on a machine.

They are never accepted as the address of a member or a server.
"""


class Address(Struct, frozen=True, gc=False, cache_hash=True):
    """The destination of a datagram: an IP address as text (never a host name) and a port."""

    host: str
    port: int

    def __str__(self) -> str:
        """Return ``host:port``, with an IPv6 host in brackets."""
        return host_port(self.host, self.port)


@lru_cache(maxsize=ADDRESS_CACHE_SIZE)
def unpack_address(raw: bytes, port: int) -> Address:
    """Convert a member's raw address to a socket address. An IPv4-mapped address becomes plain IPv4.

    Raises:
        RemoteProtocolError: `raw` is neither 4 nor 16 bytes, or `port` is not in 0..65535.
    """
    if len(raw) not in ADDRESS_LENGTHS or not 0 <= port <= MAX_PORT:
        raise RemoteProtocolError(f"address of {len(raw)} bytes with port {port}: expected 4 or 16 bytes")
    raw = raw.removeprefix(MAPPED_PREFIX)
    return Address("{}.{}.{}.{}".format(*raw) if len(raw) == 4 else str(IPv6Address(raw)), port)


def pack_address(host: str) -> bytes:
    """Return the 4 or 16 raw bytes of the IP address `host`.

    Raises:
        ValueError: `host` is not an IP address.
    """
    return ip_address(host).packed


def pack_mapped_address(host: str) -> bytes:
    """Return the 16-byte form of `host`, for an agent that is bound to all addresses and picked `host`.

    When Serf picks its own advertise address, it sends IPv4 in the 16-byte mapped form. Otherwise it sends 4
    bytes. This agent must do the same so that either program can replace the other on a host. Serf members
    would treat a different form as a different address, and would keep the old entry.
    """
    packed = pack_address(host)
    return packed if len(packed) == 16 else MAPPED_PREFIX + packed


def unusable_reason(host: str) -> str:
    """Return why the IP address `host` does not identify a single usable host, or "" if it does.

    The result is a short description such as "multicast". A loopback address identifies this host, so the
    result is "". The caller decides whether loopback is acceptable.

    Raises:
        ValueError: `host` is not an IP address.
    """
    ip = ip_address(host)
    ip = (ip.ipv4_mapped or ip) if isinstance(ip, IPv6Address) else ip
    if ip.is_unspecified:
        return "unspecified"
    if ip.is_multicast:
        return "multicast"
    if ip == BROADCAST:
        return "broadcast"
    return "a metadata service" if ip in METADATA_SERVICES else ""
