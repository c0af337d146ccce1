"""Replaces the certificates of a running worker through the Runtime API.

The worker knows a certificate by the path from which it was loaded, even after its content has been replaced
or its file has been deleted. So that path is looked up in the worker's own copy of the crt-list.
"""

import re
from collections.abc import Iterable
from pathlib import Path

from lb.certificates.published import CRT_LIST_PATH, Replacement
from lb.haproxy.api.command_socket import MAX_COMMAND_BYTES, CommandSocket, HAProxyError

TIMEOUT = 15.0
"""Seconds to wait for one response. Giving up on a busy worker would cost a reload."""


async def replace_certificates(admin_socket: Path, replacements: Iterable[Replacement]) -> None:
    """Make each new handshake use `replacements`. After an `HAProxyError`, only some may be in use."""
    socket = CommandSocket(admin_socket, TIMEOUT)
    loaded = await _loaded_paths(socket)
    # A worker has one transaction. HAProxy 2.6 would add the certificate to the open one of another path.
    for path in re.findall(r"^\*([^\s;]+)$", await socket.ask("show ssl cert"), re.MULTILINE):
        await socket.ask(f"abort ssl cert {path}")
    for replacement in replacements:
        if (path := loaded.get((replacement.position, replacement.filters))) is None:
            raise HAProxyError("haproxy's list of certificates differs from the list in haproxy.cfg")
        await _replace(socket, path, replacement)


async def _loaded_paths(socket: CommandSocket) -> dict[tuple[int, frozenset[str]], str]:
    """Return the path of each certificate in gossip-lb's crt-list, by its position and its filters."""
    filters: dict[str, frozenset[str]] = {}
    for crt_list in filter(CRT_LIST_PATH.search, (await socket.ask("show ssl crt-list")).split()):
        response = await socket.ask(f"show ssl crt-list {crt_list}")
        for path, words in re.findall(r"^(/[^\s;]+) (.*)", response, re.MULTILINE):
            filters[path] = filters.get(path, frozenset()).union(words.split())
    return {(position, filters[path]): path for position, path in enumerate(filters)}


async def _replace(socket: CommandSocket, path: str, new: Replacement) -> None:
    command, subject = f"set ssl cert {path}", f"the certificate for {max(new.filters)}"
    if len(f"{command} <<\n\n") + len(new.pem) > MAX_COMMAND_BYTES:
        raise HAProxyError(f"{subject} has {len(new.pem)} bytes, which is too long for a command")
    # No error quotes this response, because HAProxy may quote lines of the private key as unknown commands.
    response = await socket.ask(command, payload=new.pem.decode().splitlines())
    if f"Transaction created for certificate {path}!" not in response:
        raise HAProxyError(f"haproxy did not accept {subject}")
    response = await socket.ask(f"commit ssl cert {path}")
    if "Success!" not in response or new.fingerprint not in await socket.ask(f"show ssl cert {path}"):
        raise HAProxyError(f"haproxy did not commit {subject}: {' '.join(response.split())[-200:]}")
