"""Examines a service from its own host: whether it is ready, and which socket it listens on."""

import socket
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from sys import byteorder

from gossip.drain.targets import Endpoint
from gossip.errors import os_reason
from gossip.host_port import host_port

CONNECT_TIMEOUT = 1.0
RESPONSE_TIMEOUT = 3.0
_LISTEN = "0A"


def probe(endpoint: Endpoint, check: str) -> str:
    """Return why the service at `endpoint` is not ready, or "".

    `check` is a path, or an ``http://`` URL whose host is sent as the Host header. The request always goes to
    `endpoint`. Without a `check`, an accepted connection is enough.
    """
    try:
        connection = socket.create_connection(endpoint, CONNECT_TIMEOUT)
    except OSError:
        return f"nothing accepts connections at {host_port(*endpoint)}"
    with connection:
        return _request(connection, endpoint, check) if check else ""


def _request(connection: socket.socket, endpoint: Endpoint, check: str) -> str:
    """Request `check` over `connection`, and return why the response is not a success, or ""."""
    from http.client import HTTPConnection, HTTPException  # slow to import, and needed only with --check
    from urllib.parse import urlsplit

    where, url = host_port(*endpoint), urlsplit(check)
    path = (url.path or "/") + (f"?{url.query}" if url.query else "")
    client = HTTPConnection(*endpoint)
    client.sock = connection
    connection.settimeout(RESPONSE_TIMEOUT)
    try:
        client.request("GET", path, headers={"Host": url.netloc or where, "User-Agent": "gossip-deploy"})
        with client.getresponse() as response:
            status = response.status
    except TimeoutError:
        return f"GET {path} at {where} gets no response"
    except OSError as error:
        return f"GET {path} at {where} fails: {os_reason(error)}"
    except HTTPException:
        return f"GET {path} at {where} gets a response that is not HTTP"
    return "" if 200 <= status < 400 else f"GET {path} at {where} returns {status}"


def listening_sockets(endpoint: Endpoint) -> frozenset[str]:
    """Return the inodes of the sockets in this network namespace that accept connections for `endpoint`."""
    inodes = set()
    for table in ("tcp", "tcp6"):
        with suppress(OSError), Path("/proc/net", table).open(encoding="ascii") as lines:
            next(lines, None)
            for line in lines:
                fields = line.split()
                if fields[3] != _LISTEN:
                    break  # the kernel lists the listeners first, and a busy host has many connections
                address, _, port = fields[1].partition(":")
                if int(port, 16) == endpoint[1] and _serves(address, endpoint[0]):
                    inodes.add(fields[9])
    return frozenset(inodes)


def _serves(hex_address: str, host: str) -> bool:
    words = (int(hex_address[start : start + 8], 16) for start in range(0, len(hex_address), 8))
    address = ip_address(b"".join(word.to_bytes(4, byteorder) for word in words))
    return address.is_unspecified or str(getattr(address, "ipv4_mapped", None) or address) == host
