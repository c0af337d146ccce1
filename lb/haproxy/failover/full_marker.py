"""Keeps the floating address on a load balancer whose HAProxy is at its ``maxconn``.

A full HAProxy does not respond to the probes of keepalived and of the container's health check. If those
probes failed, the load would move to another load balancer, and fill that one too. So gossip-lb writes the
time to ``ADMIN_SOCKET.full`` every second while HAProxy is full, and the probes accept a recent time.
"""

import time
from contextlib import suppress
from pathlib import Path

from gossip.system.atomic_file import replace_file


def write_full_marker(admin_socket: Path) -> None:
    """Record that the HAProxy at `admin_socket` is full now. This function blocks."""
    with suppress(OSError):  # the probes then fail, as they do while gossip-lb is down
        replace_file(Path(f"{admin_socket}.full"), b"%d\n" % time.time(), prefix=".lb.", mode=0o644)
