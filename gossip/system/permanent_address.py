"""Replaces a floating or temporary address with the one that stays with this host. Pure.

A floating address, such as keepalived's, moves to another host. A temporary IPv6 address expires. Both are
added next to the host's primary address, within its subnet. So an address is replaced only by a primary
address whose subnet contains it, because the same peers can reach both. An address in another subnet stays.
"""

from collections import defaultdict
from collections.abc import Collection, Sequence
from ipaddress import IPv4Interface, IPv6Interface
from typing import NamedTuple


class Assignment(NamedTuple):
    """One address of an interface, as ``ip address`` shows it."""

    interface: int
    address: IPv4Interface | IPv6Interface
    is_static: bool = True
    """False for a DHCP lease or an autoconfigured address."""
    is_transient: bool = False
    """Whether the address is temporary, deprecated, or a duplicate of another host's."""
    rank: tuple[int, ...] = ()
    """Among the addresses of one subnet, the lowest rank is the primary address."""
    has_virtual_mac: bool = False
    """Whether the interface has a virtual router's MAC address, as with keepalived's ``use_vmac``."""

    @property
    def host(self) -> str:
        """The address without its prefix length."""
        return str(self.address.ip)

    @property
    def has_subnet(self) -> bool:
        """Whether the prefix is shorter than /32 or /128."""
        return self.address.network.prefixlen < self.address.max_prefixlen


def permanent_host(host: str, assignments: Sequence[Assignment], routed: Collection[str] = ()) -> str:
    """Return the address to advertise instead of the local address `host`, which may be `host` itself.

    The routes to the peers start at the addresses `routed`.
    """
    used = next((each for each in assignments if each.host == host), None)
    # IPv4 routes start at a primary address, unless a tunnel or the operator needs another one.
    if used is None or (used.address.version == 4 and host in routed):
        return host
    return _primary(used, assignments, routed).host


def replaceable_hosts(assignments: Sequence[Assignment]) -> set[str]:
    """Return the addresses that have a permanent alternative on their own interface."""
    # A container host has hundreds of interfaces, and IPVS adds thousands of addresses without a subnet.
    with_subnet: defaultdict[int, list[Assignment]] = defaultdict(list)
    for each in assignments:
        if each.has_subnet:
            with_subnet[each.interface].append(each)
    return {each.host for each in assignments if _primary(each, with_subnet[each.interface], ()) != each}


def _primary(used: Assignment, assignments: Sequence[Assignment], routed: Collection[str]) -> Assignment:
    candidates = [each for each in assignments if _replaces(each, used, routed)]
    return min(candidates, key=lambda each: each.rank, default=used)


def _replaces(other: Assignment, used: Assignment, routed: Collection[str]) -> bool:
    if other.is_transient or other.has_virtual_mac:
        return False
    if not other.has_subnet or used.address.ip not in other.address.network:
        return False
    is_floating = used.has_virtual_mac or (used.is_static and not used.has_subnet)
    if other.interface != used.interface:  # a virtual MAC address has its own interface
        return is_floating and other.host in routed and used.host not in routed
    if is_floating or used.is_transient:
        return True
    if other.address.network != used.address.network:
        return False
    # IPv6 has no primary address. A static address and an autoconfigured one are equally permanent.
    are_comparable = used.address.version == 4 or (used.is_static and other.is_static)
    return are_comparable and other.rank < used.rank
