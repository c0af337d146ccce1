"""A small process that ends temporary drains if gossip-lb exits or hangs.

HAProxy has no drain that expires. So while a server is ejected or unverified, gossip-lb runs this module, and
sends a heartbeat with those servers after each poll. If the pipe closes or the heartbeats stop, the
watchdog makes those servers ready. HAProxy then behaves as it does without gossip-lb.
"""

import json
import os
import select
import signal
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from gossip.system.atomic_file import replace_file
from gossip.system.links import open_file
from lb.haproxy.api.blocking_socket import RECEIVE_BYTES, send_command

HEARTBEAT_TIMEOUT = 60.0
COMMAND_TIMEOUT = 5.0


class Heartbeat(NamedTuple):
    """HAProxy's paths, and the ejected servers as ``backend/server``."""

    admin_socket: str
    state_file: str
    servers: Sequence[str]

    def encode(self) -> bytes:
        """Return the line for the watchdog's standard input."""
        return json.dumps(self).encode() + b"\n"


def watch(pipe: int, timeout: float = HEARTBEAT_TIMEOUT) -> None:
    """Read heartbeats until `pipe` closes or is silent for `timeout` seconds, and then end the ejections."""
    latest, incomplete = b"", b""
    while select.select([pipe], [], [], timeout)[0] and (chunk := os.read(pipe, RECEIVE_BYTES)):
        *lines, incomplete = (incomplete + chunk).split(b"\n")
        if lines:
            latest = lines[-1]
    if latest:
        _end_ejections(Heartbeat(*json.loads(latest)))


def _end_ejections(heartbeat: Heartbeat) -> None:
    if not heartbeat.servers:
        return
    with suppress(OSError):
        _forget_states(Path(heartbeat.state_file), heartbeat.servers)
    for server in heartbeat.servers:
        with suppress(OSError):  # HAProxy may have stopped too
            command = f"set server {server} state ready;enable agent {server}"
            send_command(Path(heartbeat.admin_socket), command, COMMAND_TIMEOUT)


def _forget_states(state_file: Path, servers: Sequence[str]) -> None:
    """Remove `servers` from the state file. Otherwise, the next reload would drain them again."""
    with open(state_file, encoding="utf-8", opener=open_file) as file:
        rows, mode = file.readlines(), os.fstat(file.fileno()).st_mode
    kept = "".join(row for row in rows if _server_of(row) not in servers)
    replace_file(state_file, kept.encode(), prefix=".lb.", mode=mode)


def _server_of(row: str) -> str:
    match row.split():
        case [_, backend, _, server, *_]:
            return f"{backend}/{server}"
    return ""


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # a supervisor may signal all processes of gossip-lb
    watch(0)
