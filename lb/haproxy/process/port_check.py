"""Checks whether HAProxy can listen on the addresses in a configuration, before HAProxy tries.

`haproxy -c` accepts a port that is in use and an address that is not ours; the reload then pauses the old
listeners for two seconds while it tries, which is an outage. Only *new* addresses are tried: existing ones
belong to HAProxy itself. Each is tried with those options of its line that decide whether it can be bound.
"""

import errno
import socket
from contextlib import suppress
from itertools import pairwise

from gossip.errors import os_reason
from lb.haproxy.config.bind import Listener, Variables, listeners
from lb.policy.validation import WILDCARDS

_FATAL = {errno.EADDRINUSE, errno.EADDRNOTAVAIL}
"""Whether a port below 1024 is permitted depends on HAProxy's user, not on ours."""
_IP_FREEBIND = 15
"""For ``transparent``, which binds addresses of other machines, too; this option needs no rights."""


def find_unbindable(before: bytes | None, after: bytes, variables: Variables | None = None) -> str:
    """Return the new listener of `after` that cannot be bound, "" if all can; binds them for a moment.

    `variables` are those of HAProxy's environment, if they are known.
    """
    held, wanted = listeners(before or b"", variables), listeners(after, variables)
    for listener in sorted(wanted.keys() - held.keys()):
        options = wanted[listener]
        if not listener.host or "namespace" in options:
            continue  # only HAProxy can tell
        # HAProxy may add 10.0.0.1:80 to its own *:80. To us, if we are another user, the port is in use.
        is_shared = any(_overlap(listener, other) for other in held)
        if problem := _try(Listener(listener.host, 0) if is_shared else listener, options):
            return f"cannot listen on {listener}: {problem}"
    return ""


def _overlap(one: Listener, other: Listener) -> bool:
    return one.port == other.port and not {one.host, other.host}.isdisjoint(WILDCARDS)


def _try(listener: Listener, options: tuple[str, ...]) -> str:
    family = socket.AF_INET6 if ":" in listener.host else socket.AF_INET
    try:
        probe = socket.socket(family, socket.SOCK_STREAM)
    except OSError as error:
        return os_reason(error)
    with probe:
        # As in HAProxy: an address that it holds under another name (`*:80`) is no obstacle.
        for option in (socket.SO_REUSEADDR, socket.SO_REUSEPORT):
            with suppress(OSError):
                probe.setsockopt(socket.SOL_SOCKET, option, 1)
        try:
            if not _prepare(probe, options):
                return ""
            probe.bind((listener.host, listener.port))
        except OSError as error:
            return os_reason(error) if error.errno in _FATAL else ""
    return ""


def _prepare(probe: socket.socket, options: tuple[str, ...]) -> bool:
    """Set what the owner's line asks for; return False if we may not: then an attempt proves nothing."""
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
