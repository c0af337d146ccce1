"""Repeats a successful ``gossip ready --remember`` without importing the command line.

Every container runs that check every few seconds, and imports would take nearly all of its time. After a
success, the full command links a name for its exact arguments and variables to the saved confirmation
(`confirmation_file`). This module follows the link, and probes the services. It can only succeed.
In every other case the full command runs, and explains the failure.
"""

import _socket
import os
import sys
from zlib import crc32

from gossip.system.http_check import CONNECT_TIMEOUT, PASSING, CheckRequest, read_status
from gossip.system.runtime_directory import SHARED_MEMORY, boot_id, is_private
from gossip.text.escape import one_line

MAX_BYTES = 65536


class _JsonOptions:
    """What the scanner of `json` needs from a decoder. `json` itself would import `re` and `enum`."""

    strict = True
    object_hook = object_pairs_hook = None
    parse_int = int
    parse_float = parse_constant = float


def repeat_check() -> bool:
    """If this command line has succeeded before and its services still pass, print that and return True."""
    try:
        from _json import make_scanner

        saved, _ = make_scanner(_JsonOptions)(read_private(link_path(sys.argv[1:])).decode(), 0)  # type: ignore[arg-type]
        confirmation = saved["confirmation"]
        if saved["boot"] != boot_id() or not all(_passes(**probe) for probe in confirmation["probes"]):
            return False
        os.write(1, f"ready: {one_line(repeated_message(confirmation['message']))}\n".encode())
    except Exception:  # the full command reports it
        return False
    return True


def repeated_message(first_message: str) -> str:
    """Return what a later check has found, given the message of the first success."""
    return f"the local check passes (at the first success: {first_message})"


def state_path(subject: str, suffix: str) -> str:
    """Return the path of this user's file about `subject`, which can be any text."""
    runtime = os.environ.get("XDG_RUNTIME_DIR", "")
    if not os.access(runtime, os.W_OK):
        runtime = SHARED_MEMORY
    return f"{runtime}/gossip-ready-{os.geteuid()}/{crc32(subject.encode(errors='replace')):08x}{suffix}"


def link_path(arguments: list[str]) -> str:
    """Return the path of the link for `arguments` and this process's variables."""
    variables = sorted(item for item in os.environ.items() if item[0].startswith(("GOSSIP_", "SERF_")))
    return state_path(ascii((arguments, variables)), ".link")


def read_private(path: str) -> bytes:
    """Return the content of a file at a `state_path`.

    Raises:
        OSError: the file cannot be read, or another user may have written it.
    """
    if not is_private(path.rpartition("/")[0]):
        raise PermissionError(path)
    with open(path, "rb") as file:  # noqa: PTH123 - pathlib is slow to import
        return file.read(MAX_BYTES)


def _passes(address: str, port: int, paths: list[str], headers: dict[str, str]) -> bool:
    """Run the saved `gossip.deploy.ready.Probe` with these fields."""
    endpoint = address, port
    for path in paths:
        request = CheckRequest(endpoint, path, headers)
        status = _status(endpoint, request if path else None)
        if retry := request.retry_for(status):
            status = _status(endpoint, retry)
        if path and status not in PASSING:
            return False
    return True


def _status(endpoint: tuple[str, int], request: CheckRequest | None) -> int | None:
    """Connect to `endpoint`, and return the status for `request` if there is one."""
    address, port = endpoint
    connection = _socket.socket(_socket.AF_INET6 if ":" in address else _socket.AF_INET)
    try:
        connection.settimeout(CONNECT_TIMEOUT)
        connection.connect((address.encode(), port))  # a str would load the IDNA codec
        if request is None:
            return None
        request.send(connection)
        return read_status(connection)
    finally:
        connection.close()
