"""Inspects the running HAProxy master: its user, directory, environment, files and network namespace.

The master's pid and user come from the peer credentials of its socket (SO_PEERCRED). Most other facts come
from ``/proc``.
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
from lb.haproxy.api.server_table import parse_maxconn
from lb.haproxy.process.discovery import RunningMaster, identify

NAME = "haproxy"
"""The name of HAProxy's program, user and group in the Debian package and in the official image."""
SOCKETS = Path("/proc/self/net/unix")
_SOCKET_TIMEOUT = 1.0
_UNMAPPED_UID = 65534  # what the kernel reports for a user of another user namespace
_VARIABLE = re.compile(r"^(?!HAPROXY_|NOTIFY_SOCKET)([A-Za-z_][A-Za-z0-9_]*)=(.*)$", re.MULTILINE)
"""Matches a line of ``show env``, except for the variables that master and workers use internally.

A configuration can still use the ``HAPROXY_*`` variables, because HAProxy sets them itself.
"""
_last_seen: dict[Path, RunningMaster] = {}
"""The master last seen on each socket. It is used while the master re-executes and is unreachable."""


class _Peer(NamedTuple):
    pid: int
    uid: int


def worker_user_and_group(master_socket: Path, *, is_started_by_us: bool) -> tuple[str, str] | None:
    """Return the user and group that HAProxy's workers should switch to.

    Return None if they do not exist or if the master does not run as root. Only root can switch users, and
    any other master would reject the configuration. If gossip-lb starts HAProxy or `master_socket` does not
    respond, HAProxy is assumed to run as the same user as this process.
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


def master_user(master_socket: Path) -> int | None:
    """Return the user ID of the running master, or None if it does not respond or has no ID on this host."""
    peer = _peer(master_socket)
    return None if peer is None or peer.uid == _UNMAPPED_UID else peer.uid


def working_directory(master_socket: Path) -> Path:
    """Return the running master's working directory, against which it resolves relative paths.

    If that directory is unknown, return the directory of this process, which a newly started HAProxy
    inherits.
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
    """Return the running worker's environment, which a configuration can refer to, or None if unknown.

    ``PATH`` is taken from this process, so that the validation command is still found in the same place.
    """
    try:
        found = _VARIABLE.findall(send_command(master_socket, "@1 show env", _SOCKET_TIMEOUT))
    except OSError:
        return None
    return dict(found) | {"PATH": os.environ.get("PATH", os.defpath)} if found else None


def worker_maxconn(master_socket: Path) -> int | None:
    """Return the global ``maxconn`` with which the running worker has started, or None if unknown."""
    try:
        return parse_maxconn(send_command(master_socket, "@1 show info", _SOCKET_TIMEOUT))
    except OSError:
        return None


def files_read_by(master_socket: Path, planned_file: Path | None = None) -> tuple[Path, ...]:
    """Return the running master's configuration files in load order, or an empty tuple if unknown.

    `planned_file` is included even before it exists, if the master would load it.
    """
    found = running_master(master_socket, planned_file)
    return () if found is None else found.files


def validation_options(master_socket: Path) -> tuple[str, ...]:
    """Return the running master's options that affect validation.

    If they are unknown, return the options that gossip-lb itself starts HAProxy with.
    """
    found = running_master(master_socket)
    return ("-W",) if found is None else found.options


def running_master(master_socket: Path, planned_file: Path | None = None) -> RunningMaster | None:
    """Return the master that listens on `master_socket`, or None if it cannot be identified.

    If the socket does not respond, return the master that was last seen on it, provided that it still runs.
    """
    peer, last = _peer(master_socket), _last_seen.get(master_socket)
    pid = peer.pid if peer is not None else last.pid if last is not None else None
    found = None if pid is None else identify(pid, planned_file)
    if found is None or (peer is None and last is not None and found.start_time != last.start_time):
        return None
    _last_seen[master_socket] = found
    return found


def shares_network_namespace(master_socket: Path) -> bool:
    """Return whether the running master is in the network namespace of this process.

    Only then does a test bind in this process show what HAProxy can bind. Return True if the namespace is
    unknown.
    """
    peer = _peer(master_socket)
    if peer is None:
        return True
    with suppress(OSError):
        return _network_namespace("self") == _network_namespace(str(peer.pid))
    # The master is probably in another container. The kernel lists only the Unix sockets of this process's
    # network namespace, so check whether the master socket is among them.
    try:
        listeners = SOCKETS.read_text("utf-8", "surrogateescape")
    except OSError:
        return True
    name = re.escape(os.path.realpath(master_socket).rpartition("/")[2])
    # HAProxy binds a temporary name and then renames the socket. Compare only the file name, because the
    # directory differs between containers.
    return re.search(rf"/{name}(\.\d+\.tmp)?$", listeners, re.MULTILINE) is not None


def _network_namespace(process: str) -> Path:
    return Path("/proc", process, "ns", "net").readlink()


def _peer(path: Path) -> _Peer | None:
    try:
        with connected(path, _SOCKET_TIMEOUT) as probe:
            credentials = probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, CREDENTIALS.size)
    except OSError:
        return None
    pid, uid, _ = CREDENTIALS.unpack(credentials)
    return _Peer(pid, uid)
