"""Lists this machine's IP addresses and routes, and chooses the address to bind to.

This works only on Linux. To avoid a dependency, it reads IPv4 addresses with an ioctl and IPv6 addresses from
/proc. Netlink only adds details, because a sandbox may forbid it.
"""

import array
import fcntl
import socket
import struct
from collections.abc import Iterable
from ipaddress import IPv6Address, ip_address
from pathlib import Path

from gossip.errors import StartError
from gossip.system.addresses import Row, is_ipv6
from gossip.system.netlink import read_assignments
from gossip.system.permanent_address import permanent_host, replaceable_hosts
from gossip.wire.address import Address

UNSPECIFIED = ("0.0.0.0", "::")  # noqa: S104 - compared with, not bound to
SIOCGIFCONF = 0x8912
MAX_INTERFACES = 256
MAX_ROUTE_LOOKUPS = 32
"""For how many seeds and members one decision looks up the route."""
_IFREQ = struct.Struct("16sHH4s16x")
_IF_INET6 = Path("/proc/net/if_inet6")
_ROUTES, _ROUTES_6 = Path("/proc/net/route"), Path("/proc/net/ipv6_route")


def interface_addresses() -> list[Row]:
    """Return the (interface, address) pairs of all interfaces that are up.

    IPv4 comes first. Each family is in kernel order, but its floating and temporary addresses come last.
    """
    replaceable = replaceable_hosts(read_assignments())
    rows = _ipv4_addresses() + _ipv6_addresses()
    return sorted(rows, key=lambda row: (is_ipv6(row[1]), row[1] in replaceable))


def permanent_address(local: str, peers: Iterable[Address]) -> str:
    """Return the address to advertise to `peers`, if a connection with them uses the address `local`."""
    # The route to this machine's own address starts at that address, which says nothing about its network.
    routed = {source for to in peers if (source := source_towards(to)) != to.host}
    return permanent_host(local, read_assignments(), routed)


def default_interface(*, ipv6: bool) -> str:
    """Return the name of the interface with the default route, or an empty string if there is none."""
    try:
        rows = [row.split() for row in (_ROUTES_6 if ipv6 else _ROUTES).read_text("ascii").splitlines()]
    except OSError:  # a kernel without IPv6
        return ""
    if ipv6:
        routes = [(int(row[5], 16), row[9]) for row in rows if row[:2] == ["0" * 32, "00"] and row[9] != "lo"]
    else:
        routes = [(int(row[6]), row[0]) for row in rows if (row[1], row[7]) == ("0" * 8, "0" * 8)]
    return min(routes, default=(0, ""), key=lambda route: route[0])[1]


def source_towards(to: Address) -> str:
    """Return the local address that would be used to reach `to`, or an empty string if there is no route."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in to.host else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.connect((to.host, to.port))  # for UDP this only looks up the route; nothing is sent
            return str(probe.getsockname()[0])
    except OSError:
        return ""


def check_interface(interface: str) -> None:
    """Check that `interface` exists on this machine. It does not have to be up.

    Raises:
        StartError: the interface does not exist. It may appear later (a VPN interface, for example), so the
            service manager should retry.
    """
    try:
        socket.if_nametoindex(interface)
    except OSError:
        raise StartError(
            f"interface {interface!r} does not exist on this machine (--iface; see `ip link`)"
        ) from None


def address_of_interface(candidates: Iterable[Row], interface: str, bound: str) -> str:
    """Return the address on `interface` to bind to, given the configured bind address `bound`.

    If `bound` is a specific address, the interface must have that address. If `bound` is a wildcard, the
    result is the interface's first address that is not link-local, as in Serf. The wildcard 0.0.0.0 also
    accepts an IPv6 address, so that IPv6-only interfaces work.

    Raises:
        StartError: the interface is down, or has no matching address.
    """
    own = [text for name, text in candidates if name == interface]
    if bound not in UNSPECIFIED:
        if bound in own:
            return bound
        has = f"it has {', '.join(own)}" if own else "it has none"
        raise StartError(f"interface {interface!r} has no address {bound}: {has} (--iface, --bind)")
    for text in own:
        if not ip_address(text).is_link_local and (":" in text or bound != UNSPECIFIED[1]):
            return text
    family = "IPv6 address" if bound == UNSPECIFIED[1] else "address"
    raise StartError(f"interface {interface!r} has no {family} to listen on (see `ip address`)")


def _ipv4_addresses() -> list[Row]:
    buffer = array.array("B", bytes(MAX_INTERFACES * _IFREQ.size))
    where, _ = buffer.buffer_info()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        answer = fcntl.ioctl(sock.fileno(), SIOCGIFCONF, struct.pack("iL", len(buffer), where))
    (size, _) = struct.unpack("iL", answer)
    rows = _IFREQ.iter_unpack(buffer.tobytes()[:size])
    return [(name.rstrip(b"\0").decode(), socket.inet_ntoa(packed)) for name, _, _, packed in rows]


def _ipv6_addresses() -> list[Row]:
    try:
        rows = _IF_INET6.read_text(encoding="ascii").splitlines()
    except OSError:  # a kernel without IPv6
        return []
    fields = [row.split() for row in rows]
    return [(row[5], str(IPv6Address(bytes.fromhex(row[0])))) for row in fields]
