"""Reads the kernel's list of listening TCP sockets."""

from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path
from sys import byteorder

_LISTEN = "0A"


def all_listeners() -> list[tuple[IPv4Address | IPv6Address, int, str]]:
    """Return the address, the port and the inode of each TCP listener in this network namespace."""
    return [(_address(fields[1].partition(":")[0]), _after_colon(fields[1]), fields[9]) for fields in _rows()]


def unaccepted_connections(port: int) -> int:
    """Return how many connections to `port` the kernel has completed, and no process has accepted yet."""
    return sum(_after_colon(fields[4]) for fields in _rows() if _after_colon(fields[1]) == port)


def _rows() -> list[list[str]]:
    found = []
    for table in ("tcp", "tcp6"):
        with suppress(OSError), Path("/proc/net", table).open(encoding="ascii") as lines:
            next(lines, None)
            for line in lines:
                fields = line.split()
                if fields[3] != _LISTEN:
                    break  # the kernel lists the listeners first, and a busy host has many connections
                found.append(fields)
    return found


def _after_colon(field: str) -> int:
    return int(field.partition(":")[2], 16)


def _address(hex_address: str) -> IPv4Address | IPv6Address:
    words = (int(hex_address[start : start + 8], 16) for start in range(0, len(hex_address), 8))
    address = ip_address(b"".join(word.to_bytes(4, byteorder) for word in words))
    return getattr(address, "ipv4_mapped", None) or address
