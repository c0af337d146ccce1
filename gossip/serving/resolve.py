"""Resolves host names to all of their addresses, without caching (docs/protocol 3.13).

A DNS lookup blocks a thread until the resolver gives up, which can take minutes. Lookups therefore have their
own thread limit, so that a dead DNS server delays only other lookups.
"""

import socket
from functools import partial
from typing import NamedTuple

import trio

from gossip.serving.endpoint import parse_seed
from gossip.wire.address import Address

RESOLVE_TIMEOUT = 10.0
"""Timeout in seconds for one lookup, including the time spent waiting for a thread."""
MAX_LOOKUPS = 16
"""Maximum number of concurrent lookups.

A stuck lookup keeps its slot until the resolver gives up, even after `RESOLVE_TIMEOUT`.
"""
MAX_ADDRESSES_PER_NAME = 128
"""Maximum number of addresses kept for one name. A join does not need more than the first few."""

MAX_DIRECT_NAMES = 256
"""Maximum number of names that are known to resolve without the search list. The least recent is dropped."""

_lookups: trio.lowlevel.RunVar[trio.CapacityLimiter] = trio.lowlevel.RunVar("lookups")


class Lookup(NamedTuple):
    """A seed's addresses, or the reason why it has none."""

    addresses: tuple[Address, ...]
    error: str = ""


async def resolve(host: str, port: int) -> list[Address]:
    """Return the distinct addresses of `host`: IPv4 first (as in Go), and otherwise in the resolver's order.

    Raises:
        OSError: the name does not exist, or cannot be resolved at the moment. The message is a single line.
    """
    return _addresses(await _records(host, port))


async def _records(host: str, port: int) -> "_Found":
    try:
        with trio.fail_after(RESOLVE_TIMEOUT):
            return await _look_up(host, port)
    except trio.TooSlowError:
        raise OSError(f"lookup {host}: no answer within {RESOLVE_TIMEOUT:g}s") from None
    except socket.gaierror as error:
        reason = "no such host" if error.errno == socket.EAI_NONAME else (error.strerror or "failed").lower()
        raise OSError(f"lookup {host}: {reason}") from None
    except UnicodeError:
        raise OSError(f"lookup {host!r}: not a host name") from None


def _addresses(found: "_Found") -> list[Address]:
    addresses = dict.fromkeys(Address(str(where[0]), int(where[1])) for *_, where in found)
    return sorted(addresses, key=lambda address: ":" in address.host)[:MAX_ADDRESSES_PER_NAME]


class SeedResolver:
    """Resolves seeds. A name that has once resolved without the DNS search list never uses that list again.

    Docker drops the alias of a stopped container. The resolver then appends the search domains, and a
    wildcard record may lead to another cluster. Kubernetes needs the search list from the first lookup.
    """

    def __init__(self, default_port: int) -> None:
        self._default_port = default_port
        self._direct: dict[str, None] = {}

    async def resolve(self, text: str) -> Lookup:
        """Resolve the seed `text`, which has the form ``[nodename/]host[:port]``."""
        try:
            seed = parse_seed(text, self._default_port)
            return Lookup(tuple(await self._resolve_host(seed.host, seed.port)))
        except (OSError, ValueError) as error:
            return Lookup((), f"Failed to resolve {text}: {error}")

    async def _resolve_host(self, host: str, port: int) -> list[Address]:
        # /etc/hosts does not match a name with a final dot, so the name is first looked up as it is written.
        found = await _records(host, port)
        _, _, _, canonical_name, _ = found[0]
        if canonical_name.lower() == host.lower():
            self._direct.pop(host, None)
            self._direct[host] = None
            if len(self._direct) > MAX_DIRECT_NAMES:
                del self._direct[next(iter(self._direct))]
        elif host in self._direct:
            return await resolve(f"{host}.", port)
        return _addresses(found)


_Found = list[tuple[int, int, int, str, tuple[str, int] | tuple[str, int, int, int] | tuple[int, bytes]]]


async def _look_up(host: str, port: int) -> _Found:
    """Call `getaddrinfo`. A host name is resolved in a thread; an IP address does not need one."""
    getaddrinfo_for_port = partial(socket.getaddrinfo, port=port, type=socket.SOCK_STREAM)
    # Passing the host as bytes avoids importing the IDNA codec, which costs 7 ms and 0.9 MB.
    plain = host.encode("utf-8", "surrogateescape")
    name = plain if host.isascii() else host
    try:
        found: _Found = list(getaddrinfo_for_port(plain, flags=socket.AI_NUMERICHOST))
    except socket.gaierror as error:
        if error.errno != socket.EAI_NONAME:
            raise
        found = list(
            await trio.to_thread.run_sync(
                partial(getaddrinfo_for_port, flags=socket.AI_CANONNAME),
                name,
                abandon_on_cancel=True,
                limiter=_limiter(),
            )
        )
    else:
        await trio.lowlevel.checkpoint()
    return found


def _limiter() -> trio.CapacityLimiter:
    try:
        return _lookups.get()
    except LookupError:
        limiter = trio.CapacityLimiter(MAX_LOOKUPS)
        _lookups.set(limiter)
        return limiter
