"""Reads the names of containers from Docker's DNS server. The functions of this module block.

Docker appends a container's own addresses to its /etc/hosts, so the C library would not query DNS for them.
"""

import socket
from contextlib import suppress
from ipaddress import ip_address

from gossip.system.kernel_files import read_file

DOCKER_DNS = ("127.0.0.11", 53)
DNS_TIMEOUT = 3.0
MAX_RESPONSE_BYTES = 512
_HEADER = bytes.fromhex("0001 0000 0001 0000 0000 0000")  # one question, without recursion
_PTR_QUESTION_END = bytes.fromhex("00 000c 0001")
_RECORD_FIELD_BYTES = 10  # between a record's name and its data
_POINTER = 0xC0


def own_addresses() -> list[str]:
    """Return the addresses that /etc/hosts has for this host's name. Docker's come first."""
    host_name = socket.gethostname().partition(".")[0]
    rows = map(str.split, reversed(read_file("/etc/hosts").splitlines()))
    return [fields[0] for fields in rows if host_name in fields[1:]]


def own_name() -> tuple[str, str]:
    """Return an address of this container, and its `name_at`. Both are "" if Docker does not tell."""
    for address in own_addresses():
        if name := name_at(address):
            return address, name
    return "", ""


def name_at(address: str) -> str:
    """Return the name CONTAINER.NETWORK for `address`, or "" if Docker does not tell."""
    if DOCKER_DNS[0] not in read_file("/etc/resolv.conf").split():
        return ""
    with suppress(OSError, ValueError, IndexError), socket.socket(type=socket.SOCK_DGRAM) as client:
        labels = ip_address(address).reverse_pointer.encode().split(b".")
        query = _HEADER + b"".join(bytes([len(label)]) + label for label in labels) + _PTR_QUESTION_END
        client.settimeout(DNS_TIMEOUT)
        client.connect(DOCKER_DNS)
        client.send(query)
        response = client.recv(MAX_RESPONSE_BYTES)
        if any(response[6:8]):  # the number of answers
            _, rest = _split_name(response[len(query) :])
            return _split_name(rest[_RECORD_FIELD_BYTES:])[0]
    return ""


def _split_name(data: bytes) -> tuple[str, bytes]:
    """Return the name at the start of `data`, without a compressed end, and the bytes after that name."""
    labels = []
    while 0 < data[0] < _POINTER:
        labels.append(data[1 : 1 + data[0]].decode())
        data = data[1 + data[0] :]
    return ".".join(labels), data[2 if data[0] else 1 :]
