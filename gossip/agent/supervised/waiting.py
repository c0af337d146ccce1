"""Lets commands find out why the agent of ``gossip run`` has not opened its RPC port yet.

The waiting agent responds on an abstract Unix socket, which needs no writable directory. The socket is for
datagrams, because a listener would count as one of the application's (`application_port`).
"""

import os
import select
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from gossip.text.escape import one_line

RESPONSE_TIMEOUT = 3.0
MAX_RESPONSE_BYTES = 1024
MAX_NAME_BYTES = 107


@contextmanager
def responding(rpc_addr: str, reason: Callable[[], str]) -> Iterator[Callable[[float], None]]:
    """Yield a function that sleeps for up to some seconds, and meanwhile sends `reason` to a command."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as server:

        def sleep(seconds: float) -> None:
            if select.select([server], [], [], seconds)[0]:
                with suppress(OSError):  # the command has exited
                    _, client = server.recvfrom(1)
                    server.sendto(reason().encode(errors="replace"), client or b"")

        try:
            server.bind(_name(rpc_addr))
        except OSError:  # another agent with this RPC address is waiting
            yield time.sleep
        else:
            yield sleep


def waiting_reason(rpc_addr: str) -> str:
    """Return why the agent that will listen on `rpc_addr` is waiting, or "" if no such agent waits."""
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as client:
            client.settimeout(RESPONSE_TIMEOUT)
            client.bind("")  # Linux chooses a name, to which the agent can respond
            client.connect(_name(rpc_addr))
            client.send(b"?")
            reason = client.recv(MAX_RESPONSE_BYTES).decode(errors="replace")
    except OSError:
        return ""
    return f"the agent is waiting to join: {one_line(reason)}"


def _name(rpc_addr: str) -> bytes:
    # Containers can share a network namespace.
    container = Path("/proc/self/ns/pid").readlink()
    return os.fsencode(f"\0gossip-waiting-{container}-{rpc_addr}")[:MAX_NAME_BYTES]
