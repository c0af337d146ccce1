"""Checks that HAProxy can bind the addresses in a configuration, before HAProxy is reloaded.

``haproxy -c`` accepts a port that is in use and an address that does not belong to this host. The reload then
pauses the old listeners for two seconds while HAProxy tries to bind, which is an outage.

Only *new* addresses are tested, because HAProxy itself holds the existing addresses. Each test bind applies
the options of the ``bind`` line that affect whether binding succeeds.

Binding also succeeds next to a second HAProxy, because both set ``SO_REUSEPORT``. The kernel then splits the
connections between them. `find_shared` detects that case.
"""

import errno
import socket
from collections.abc import Iterable
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

from gossip.errors import os_reason
from gossip.run.process_table import may_own_socket
from gossip.system.tcp_listeners import all_listeners
from lb.haproxy.config.bind import Listener, Variables, listeners, listeners_in
from lb.haproxy.config.parser import Section
from lb.haproxy.process.inspection import running_master, shares_network_namespace
from lb.policy.validation import WILDCARDS

_FATAL = {errno.EADDRINUSE, errno.EADDRNOTAVAIL}
"""The errors that HAProxy would get too. Permission errors are ignored: HAProxy may run as another user."""
_IP_FREEBIND = 15
"""Emulates ``transparent``, which allows non-local addresses. This socket option needs no privileges."""


def find_unbindable(
    before: bytes | None, after: bytes, variables: Variables | None = None, *, master: Path | None
) -> str | None:
    """Describe the first new listener in `after` that cannot be bound. Return "" if all can be bound.

    Each new address is bound briefly. `variables` is HAProxy's environment, or None if it is unknown.
    `master` is HAProxy's master socket, or None if HAProxy is about to start next to this process. Return
    None if the master is in another network namespace, where a test in this process proves nothing.
    """
    if master is not None and not shares_network_namespace(master):
        return None
    existing, wanted = listeners(before or b"", variables), listeners(after, variables)
    for listener in sorted(wanted.keys() - existing.keys()):
        options = wanted[listener]
        if not listener.host or "namespace" in options:
            continue  # a host name or another network namespace cannot be tested from this process
        # HAProxy can bind 10.0.0.1:80 while it holds *:80, but a process of another user cannot. In that
        # case, test only the host address.
        is_shared = any(_overlap(listener, other) for other in existing)
        if reason := _test_bind(Listener(listener.host, 0) if is_shared else listener, options):
            return f"cannot listen on {listener}: {reason}"
    return ""


def find_shared(running: Iterable[Section], variables: Variables | None, master: Path) -> str:
    """Describe a listener of another process that takes connections from HAProxy, or return "".

    `running` is the configuration of the HAProxy whose master socket is `master`. The result is also "" if
    this process may not see which sockets that HAProxy has.
    """
    found = all_listeners()
    for configured, options in listeners_in(running, variables).items():
        if "interface" in options or "namespace" in options:
            continue
        inodes = [inode for host, port, inode in found if _includes(configured, Listener(str(host), port))]
        # A busy worker has many descriptors, so they are read only if there is a second listener.
        if len(inodes) > 1 and _has_other_owner(inodes, master):
            return (
                f"another process, such as a second HAProxy, also listens on port {configured.port}, and "
                f"takes some of the clients; find that process with 'ss -ltnp sport = :{configured.port}', "
                "and stop it"
            )
    return ""


def _includes(configured: Listener, other: Listener) -> bool:
    wildcard = WILDCARDS[":" in other.host]
    return configured.port == other.port and configured.host in (other.host, wildcard)


def _has_other_owner(inodes: list[str], master: Path) -> bool:
    process = running_master(master)
    if process is None or not shares_network_namespace(master):
        return False
    others = {inode for inode in inodes if not may_own_socket(process.pid, [inode])}
    # An old worker may have closed its listener in the meantime.
    return any(inode in others for _, _, inode in all_listeners())


def _overlap(first: Listener, other: Listener) -> bool:
    return first.port == other.port and not {first.host, other.host}.isdisjoint(WILDCARDS)


def _test_bind(listener: Listener, options: tuple[str, ...]) -> str:
    """Bind `listener` briefly. Return the reason if HAProxy would fail to bind it too, and "" otherwise."""
    family = socket.AF_INET6 if ":" in listener.host else socket.AF_INET
    try:
        probe = socket.socket(family, socket.SOCK_STREAM)
    except OSError as error:
        return os_reason(error)
    with probe:
        # Set the same options as HAProxy, so that an overlapping listener of HAProxy (`*:80`) is no conflict.
        for option in (socket.SO_REUSEADDR, socket.SO_REUSEPORT):
            with suppress(OSError):
                probe.setsockopt(socket.SOL_SOCKET, option, 1)
        try:
            if not _apply_options(probe, options):
                return ""
            probe.bind((listener.host, listener.port))
        except OSError as error:
            return os_reason(error) if error.errno in _FATAL else ""
    return ""


def _apply_options(probe: socket.socket, options: tuple[str, ...]) -> bool:
    """Apply the bind `options` to `probe`. Return False if that fails, because a test would prove nothing."""
    if "transparent" in options:
        probe.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)
    if probe.family == socket.AF_INET6 and not {"v4v6", "v6only"}.isdisjoint(options):
        probe.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, "v4v6" not in options)
    for keyword, value in pairwise(options):
        if keyword == "interface":
            try:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, value.encode() + b"\0")
            except OSError:
                return False
    return True
