"""The user and the directory of HAProxy: its default user, and the working directory of its master.

Only a root master can change its user; any other would refuse the file. Our own child runs as we do; a
running master is identified through its socket, whose credentials the kernel remembers (SO_PEERCRED).
"""

import grp
import os
import pwd
import re
import socket
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from lb.haproxy.api.blocking_socket import CREDENTIALS, connected, send_command
from lb.haproxy.process.discovery import Incumbent, identify

NAME = "haproxy"
"""User and group in Debian's package and in the official image."""
SOCKETS = Path("/proc/self/net/unix")
_PATIENCE = 1.0
_VARIABLE = re.compile(r"^(?!HAPROXY_|NOTIFY_SOCKET)([A-Za-z_][A-Za-z0-9_]*)=(.*)$", re.MULTILINE)
"""Without those by which masters and workers talk; a configuration can use the former all the same."""
_last_seen: dict[Path, Incumbent] = {}
"""The master that was last seen behind each socket: nobody answers while it re-executes itself."""


class _Peer(NamedTuple):
    pid: int
    uid: int


def unprivileged(master_socket: Path, *, is_started_by_us: bool) -> tuple[str, str] | None:
    """Return user and group for HAProxy's workers; None if there are none, or HAProxy cannot change to them.

    If `master_socket` does not answer, HAProxy is assumed to run as the same user as this process.
    """
    peer = None if is_started_by_us else _peer(master_socket)
    if (os.geteuid() if peer is None else peer.uid) != 0:
        return None
    try:
        pwd.getpwnam(NAME)
        grp.getgrnam(NAME)
    except KeyError:
        return None
    return NAME, NAME


def working_directory(master_socket: Path) -> Path:
    """Return the directory in which the running master resolves relative references; ours if it is unknown.

    A HAProxy that we start inherits ours.
    """
    peer = _peer(master_socket)
    here = Path.cwd()
    if peer is None:
        return here
    try:
        process = Path("/proc") / str(peer.pid)
        is_haproxy = (process / "comm").read_text().strip() == NAME
        found = (process / "cwd").readlink()
    except OSError:
        return here
    return found if is_haproxy and found.is_dir() else here


def environment(master_socket: Path) -> dict[str, str] | None:
    """Return the variables of the running worker, which a configuration may use; None if they are unknown.

    The search path is ours: the program that checks a configuration is found as before.
    """
    try:
        found = _VARIABLE.findall(send_command(master_socket, "@1 show env", _PATIENCE))
    except OSError:
        return None
    return dict(found) | {"PATH": os.environ.get("PATH", os.defpath)} if found else None


def files_read_by(master_socket: Path, coming: Path | None = None) -> tuple[Path, ...]:
    """Return the files (``-f``) of the running master in its order; none if they are unknown.

    The file `coming` counts as one of them before it exists, if it will be.
    """
    found = running(master_socket, coming)
    return () if found is None else found.files


def options_of(master_socket: Path) -> tuple[str, ...]:
    """Return the options with which the running master judges a file; those of ours if they are unknown."""
    found = running(master_socket)
    return ("-W",) if found is None else found.options


def running(master_socket: Path, coming: Path | None = None) -> Incumbent | None:
    """Return the HAProxy behind `master_socket`, the last one that was there if it does not answer."""
    peer, last = _peer(master_socket), _last_seen.get(master_socket)
    pid = peer.pid if peer is not None else last.pid if last is not None else None
    found = None if pid is None else identify(pid, coming)
    if found is None or (peer is None and last is not None and found.start_time != last.start_time):
        return None
    _last_seen[master_socket] = found
    return found


def has_our_network(master_socket: Path) -> bool:
    """Return whether the running master has our network, so that we can try addresses for it, or may have."""
    peer = _peer(master_socket)
    if peer is None:
        return True
    with suppress(OSError):
        return _network("self") == _network(str(peer.pid))
    # It is in another container. The kernel lists the sockets of our network alone.
    try:
        listeners = SOCKETS.read_text("utf-8", "surrogateescape")
    except OSError:
        return True
    name = re.escape(os.path.realpath(master_socket).rpartition("/")[2])
    # HAProxy renames a socket after it listens. Directories differ between containers.
    return re.search(rf"/{name}(\.\d+\.tmp)?$", listeners, re.MULTILINE) is not None


def _network(process: str) -> Path:
    return Path("/proc", process, "ns", "net").readlink()


def _peer(path: Path) -> _Peer | None:
    try:
        with connected(path, _PATIENCE) as probe:
            credentials = probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, CREDENTIALS.size)
    except OSError:
        return None
    pid, uid, _ = CREDENTIALS.unpack(credentials)
    return _Peer(pid, uid)
