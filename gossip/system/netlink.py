"""Reads the prefixes and flags of this machine's addresses from the kernel (rtnetlink(7))."""

import fcntl
import os
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import IPv4Interface, IPv6Interface

from gossip.system.permanent_address import Assignment

RECEIVE_BYTES = 2**16
"""The kernel sends at most 32 KiB at a time."""
_NLMSG_ERROR, _NLMSG_DONE, _RTM_GETADDR = 2, 3, 22
_DUMP_REQUEST = 0x301
_IFA_ADDRESS, _IFA_LOCAL, _IFA_CACHEINFO = 1, 2, 6
_SECONDARY = _TEMPORARY = 0x01  # the first in IPv4, the second in IPv6
_NODAD, _DADFAILED, _DEPRECATED, _PERMANENT = 0x02, 0x08, 0x20, 0x80
_NLMSGHDR = struct.Struct("IHHII")
_IFADDRMSG = struct.Struct("BBBxI")
_RTATTR = struct.Struct("HH")
_CREATED_AT = struct.Struct("8xI")
_ALIGNMENT = 4
_SIOCGIFHWADDR = 0x8927
_IFREQ_MAC = struct.Struct("16s2x6s16x")
_VIRTUAL_MAC_PREFIXES = (bytes.fromhex("00005e0001"), bytes.fromhex("00005e0002"))
"""The MAC addresses of VRRP's virtual routers, for IPv4 and for IPv6. The last byte is the router's ID."""


def read_assignments() -> list[Assignment]:
    """Return the addresses of all interfaces. The list is empty if a sandbox forbids netlink."""
    try:
        messages = list(_dump())
    except OSError:
        return []
    assignments = [
        _assignment(message, position)
        for position, message in enumerate(messages)
        if message[0] in (socket.AF_INET, socket.AF_INET6)
    ]
    if not _has_choice(assignments):
        return assignments  # nothing can replace an address, so the MAC addresses do not matter
    virtual = set(filter(_has_virtual_mac, {each.interface for each in assignments}))
    return [each._replace(has_virtual_mac=each.interface in virtual) for each in assignments]


def _has_choice(assignments: list[Assignment]) -> bool:
    """Return whether an IP version has several addresses that another machine could reach."""
    ips = [each.address.ip for each in assignments]
    versions = [ip.version for ip in ips if not (ip.is_loopback or ip.is_link_local)]
    return len(versions) > len(set(versions))


def _has_virtual_mac(interface: int) -> bool:
    # The interface may have been removed since the kernel listed its addresses.
    with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        request = _IFREQ_MAC.pack(os.fsencode(socket.if_indextoname(interface)), b"")
        _, mac = _IFREQ_MAC.unpack(fcntl.ioctl(sock, _SIOCGIFHWADDR, request))
        return bool(mac.startswith(_VIRTUAL_MAC_PREFIXES))
    return False


def _dump() -> Iterator[bytes]:
    """Yield the kernel's message about each address. The kernel responds within the call to `send`."""
    with socket.socket(
        socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE
    ) as sock:
        header = _NLMSGHDR.pack(_NLMSGHDR.size + _IFADDRMSG.size, _RTM_GETADDR, _DUMP_REQUEST, 0, 0)
        sock.send(header + bytes(_IFADDRMSG.size))
        while data := sock.recv(RECEIVE_BYTES):
            for kind, message in _records(data, _NLMSGHDR):
                if kind in (_NLMSG_DONE, _NLMSG_ERROR):
                    return
                yield message


def _records(data: bytes, header: struct.Struct) -> Iterator[tuple[int, bytes]]:
    """Yield the type and the body of each record in `data`. Each `header` begins with a length and a type."""
    start = 0
    while start + header.size <= len(data):
        length, kind, *_ = header.unpack_from(data, start)
        yield kind, data[start + header.size : start + length]
        start += max(length + -length % _ALIGNMENT, header.size)


def _assignment(message: bytes, position: int) -> Assignment:
    family, prefix, flags, interface = _IFADDRMSG.unpack_from(message)
    attributes = dict(_records(message[_IFADDRMSG.size :], _RTATTR))
    local = attributes.get(_IFA_LOCAL) or attributes[_IFA_ADDRESS]
    if attributes.get(_IFA_ADDRESS, local) != local:  # a point-to-point link, where the prefix is the peer's
        prefix = 8 * len(local)
    is_static = bool(flags & _PERMANENT)
    if family == socket.AF_INET:
        return Assignment(interface, IPv4Interface((local, prefix)), is_static, rank=(flags & _SECONDARY,))
    (created_at,) = _CREATED_AT.unpack_from(attributes.get(_IFA_CACHEINFO, bytes(_CREATED_AT.size)))
    return Assignment(
        interface,
        IPv6Interface((local, prefix)),
        is_static,
        is_transient=bool(flags & (_TEMPORARY | _DEPRECATED | _DADFAILED)),
        # keepalived skips duplicate address detection. The kernel lists newer addresses first.
        rank=(flags & _NODAD, created_at, -position),
    )
