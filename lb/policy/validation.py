"""Validates the names, addresses and numbers that members advertise before they enter a configuration.

These values come from the network, and a load balancer's own configuration check accepts most injected text.
So nothing is escaped: a value either matches an allow-list exactly or is rejected. An invalid name is
replaced instead of rejected. This module knows nothing about members, backends or files.
"""

import re
from collections.abc import Set
from functools import lru_cache
from hashlib import sha256
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network

from gossip.drain.weights import MAX_WEIGHT
from gossip.errors import ConfigError
from gossip.text import host_port
from gossip.wire.address import METADATA_SERVICES

Network = IPv4Network | IPv6Network

MAX_NAME = 63
MAX_STEM = 48
"""How many characters of an invalid name are kept in its replacement, before the hash."""
HASH_DIGITS = (8, 16, 32)
"""The possible lengths of the hash in a replacement name. The shortest that gives a free name is used."""
MAX_SERVER_ID = 2**31 - 1
PRIVATE_NETWORKS: tuple[Network, ...] = (
    IPv4Network("10.0.0.0/8"),
    IPv4Network("172.16.0.0/12"),
    IPv4Network("192.168.0.0/16"),
    IPv6Network("fc00::/7"),
)
"""RFC 1918 and unique local addresses (RFC 4193)."""
WILDCARDS = ("0.0.0.0", "::")  # noqa: S104 - the host of a listener on every address

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}")
_SERVER_NAME = re.compile(rf"{_NAME.pattern}(:[0-9a-f.:]{{1,45}})?")
_UNSAFE = re.compile(r"[^A-Za-z0-9_.-]")
_NUMBER = re.compile(r"0|[1-9][0-9]{0,4}")


def is_safe_name(name: str) -> bool:
    """Return whether `name` is safe to use unchanged in a configuration and in a Runtime API command."""
    return _NAME.fullmatch(name) is not None


def is_server_name(name: str) -> bool:
    """Return whether `name` is a safe name, optionally followed by a colon and an instance's address."""
    return _SERVER_NAME.fullmatch(name) is not None


def replaced_name(name: str, digits: int = HASH_DIGITS[0]) -> str:
    """Return a safe replacement for `name`. It ends in `digits` digits of the name's SHA-256 hash."""
    stem = _UNSAFE.sub("-", name).lstrip("-_.")[: min(MAX_STEM, MAX_NAME - 1 - digits)]
    return f"{stem or 'member'}-{_hash(name).hex()[:digits]}"


def server_id(name: str) -> int:
    """Return the server id of `name` in 1..2**31-1, the same on every load balancer."""
    return int.from_bytes(_hash(name)[:4]) & MAX_SERVER_ID or 1


def parse_port(text: str) -> int | None:
    """Parse `text` as a decimal port in 1..65535, without leading zeros. Otherwise return None."""
    return None if text.startswith("0") else host_port.parse_port(text)


def parse_weight(text: str) -> int | None:
    """Parse `text` as a plain decimal weight in 0..256. Return None if it is anything else."""
    return int(text) if _NUMBER.fullmatch(text) and int(text) <= MAX_WEIGHT else None


def parse_networks(texts: tuple[str, ...]) -> tuple[Network, ...]:
    """Parse networks in CIDR notation, such as ``10.0.0.0/8``.

    Raises:
        ConfigError: a text is not a network in CIDR notation.
    """
    networks: list[Network] = []
    for text in texts:
        try:
            networks.append(ip_network(text))
        except ValueError as error:
            raise ConfigError(f"allowed network {text!r}: {error} (write it like 10.0.0.0/8)") from error
    return tuple(networks)


@lru_cache(maxsize=16)  # a member's servers usually share one host
def parse_host(text: str, networks: tuple[Network, ...], *, allow_loopback: bool) -> tuple[str, str]:
    """Validate the IP address `text`. Return ``(canonical address, "")`` or ``("", reason for rejection)``.

    An IPv4-mapped address (``::ffff:10.0.0.1``) is validated and returned as IPv4. `networks` never allows
    loopback, so that an overly broad network cannot expose the load balancer's own sockets.
    """
    try:
        ip = ip_address(text)
    except ValueError:
        return "", "address is not an IP address"
    if isinstance(ip, IPv6Address):
        if ip.scope_id is not None:
            return "", "address has a scope"
        ip = ip.ipv4_mapped or ip
    reason = _rejection_reason(ip, networks, allow_loopback=allow_loopback)
    return ("", reason) if reason else (str(ip), "")


def is_own_listener(host: str, port: int, listeners: Set[tuple[str, int]], own_hosts: Set[str]) -> bool:
    """Return whether `host` and `port` are the address of one of this machine's own `listeners`.

    Args:
        host: a canonical address, as returned by `parse_host`.
        port: the server's port.
        listeners: hosts and ports. A host in `WILDCARDS` matches every address of this machine.
        own_hosts: the canonical addresses of this machine. Loopback is always included.
    """
    if (host, port) in listeners:
        return True
    has_wildcard = any((wildcard, port) in listeners for wildcard in WILDCARDS)
    return has_wildcard and (host in own_hosts or ip_address(host).is_loopback)


def _rejection_reason(
    ip: IPv4Address | IPv6Address, networks: tuple[Network, ...], *, allow_loopback: bool
) -> str:
    """Return why `ip` is not allowed as a server address, or "" if it is allowed."""
    if ip.is_loopback:
        return "" if allow_loopback else "address is loopback"
    if ip in METADATA_SERVICES:
        return "address is a cloud's metadata service"
    if ip.is_unspecified or ip.is_multicast or ip.is_link_local or ip.is_reserved:
        return "address is not a host's"
    return "" if any(ip in network for network in networks) else "address is not in an allowed network"


def _hash(name: str) -> bytes:
    # In a name that is not UTF-8, surrogates represent the raw bytes. "surrogatepass" can encode any str.
    return sha256(name.encode("utf-8", "surrogatepass")).digest()
