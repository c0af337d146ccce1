"""Shows the images' ``healthcheck`` whether the agent is ready.

The marker is an abstract Unix socket. It needs no writable directory, and it disappears with the parent. Its
name has the PID namespace, because containers can share a network namespace.
"""

import _socket
import os


def is_marked() -> bool:
    """Return whether the parent in this PID namespace has bound its marker."""
    probe = _socket.socket(_socket.AF_UNIX, _socket.SOCK_DGRAM)
    try:
        probe.connect(_address())
    except OSError:
        return False
    finally:
        probe.close()
    return True


class HealthMarker:
    """A socket that is bound while the container is healthy."""

    def __init__(self) -> None:
        self._socket: _socket.socket | None = None

    def update(self, *, is_healthy: bool) -> None:
        """Bind or close the socket."""
        if is_healthy and self._socket is None:
            self._bind()
        elif not is_healthy and self._socket is not None:
            self._socket.close()
            self._socket = None

    def _bind(self) -> None:
        try:
            self._socket = _socket.socket(_socket.AF_UNIX, _socket.SOCK_DGRAM)
            self._socket.bind(_address())
        except OSError:  # outside a container, another parent may have the name
            return


def _address() -> str:
    return "\0gossip-ready-" + os.readlink("/proc/self/ns/pid")  # noqa: PTH115 - pathlib is slow to import
