"""Closing local connections to a server through the kernel, which requires CAP_NET_ADMIN."""

import os
import socket
import subprocess
import sys

import pytest

from lb.haproxy.failover.sock_destroy import ForbiddenError, close_connections, find_connections

HOSTS = [("127.0.0.1", socket.AF_INET), ("::1", socket.AF_INET6)]


def is_permitted() -> bool:
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()):
        try:
            close_connections(find_connections([server.getsockname()]))
        except ForbiddenError:
            return False
        return True


@pytest.mark.skipif(not is_permitted(), reason="needs CAP_NET_ADMIN and a kernel that closes connections")
@pytest.mark.parametrize(("host", "family"), HOSTS)
def test_only_connections_to_the_given_server_are_aborted(host: str, family: socket.AddressFamily) -> None:
    with (
        socket.create_server((host, 0), family=family) as one,
        socket.create_server((host, 0), family=family) as two,
    ):
        first, second, other = (
            socket.create_connection(place.getsockname()[:2]) for place in (one, one, two)
        )
        with first, second, other:
            place = (host, one.getsockname()[1])
            found = find_connections([place])
            assert len(found) == 2
            close_connections(found)
            for client in (first, second):
                with pytest.raises(ConnectionAbortedError):
                    client.recv(1)
            other.settimeout(0.05)
            with pytest.raises(TimeoutError):
                other.recv(1)
            assert find_connections([place]) == []
            close_connections(found)  # closing them a second time is not an error


@pytest.mark.skipif(os.geteuid() != 0, reason="needs a right that it can give up")
def test_missing_capability_is_reported() -> None:
    program = """
import os, socket
from lb.haproxy.failover.sock_destroy import ForbiddenError, close_connections, find_connections
with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()):
    os.setuid(65534)
    try:
        close_connections(find_connections([server.getsockname()]))
    except ForbiddenError as error:
        print(error)
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert done.stdout == "cannot close connections: Operation not permitted\n"
