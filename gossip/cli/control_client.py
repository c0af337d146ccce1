"""The client for a control socket, which speaks HTTP over a Unix socket."""

import json
import socket
from http.client import HTTPConnection, HTTPException

from gossip.errors import CommandFailedError
from gossip.text.escape import one_line

TIMEOUT = 90.0
"""Seconds to wait for a response. The agent itself gives up on a request after 60 s."""
ADVICE = "Is the agent running with the same --control path?"


class RequestRejectedError(CommandFailedError):
    """The server responded with an HTTP error `status`."""

    def __init__(self, reason: str, status: int) -> None:
        super().__init__(reason)
        self.status = status


class _UnixConnection(HTTPConnection):
    def __init__(self, path: str) -> None:
        super().__init__("localhost", timeout=TIMEOUT)
        self._path = path

    def connect(self) -> None:
        """Connect to the socket."""
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.settimeout(TIMEOUT)
        self.sock.connect(self._path)


def request_control(
    socket_path: str, method: str, path: str, *, max_bytes: int, peer: str = "the agent", advice: str = ADVICE
) -> bytes:
    """Send a request and return the response body.

    `peer` names the server in error messages. `advice` ends the message if the server cannot be reached.

    Raises:
        CommandFailedError: the server cannot be reached, or the body is larger than `max_bytes`.
        RequestRejectedError: the server responded with an error.
    """
    connection = _UnixConnection(socket_path)
    try:
        connection.request(method, path)
        response = connection.getresponse()
        body = response.read(max_bytes + 1)
    except PermissionError:
        raise CommandFailedError(
            f"Permission denied on {socket_path}. Run this command as root, or as the user that runs {peer}."
        ) from None
    except (OSError, HTTPException) as error:
        reason = one_line((getattr(error, "strerror", None) or str(error) or type(error).__name__).lower())
        raise CommandFailedError(f"Cannot reach {peer} at {socket_path}: {reason}. {advice}") from None
    finally:
        connection.close()
    if response.status >= 300:
        raise RequestRejectedError(
            f"{peer} at {socket_path} rejected the request: {_reason(body)}", response.status
        )
    if len(body) > max_bytes:
        raise CommandFailedError(f"the response of {peer} at {socket_path} is larger than {max_bytes} bytes")
    return body


def _reason(body: bytes) -> str:
    try:
        decoded = json.loads(body)
    except ValueError:
        decoded = None
    return one_line(str(decoded["error"] if isinstance(decoded, dict) and "error" in decoded else body[:200]))
