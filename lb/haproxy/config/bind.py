"""Where HAProxy listens: the addresses of its configuration, in every form that it knows. Pure.

The forms are those of HAProxy's configuration manual: ``bind``, environment variables, address formats. What
can only be known on the machine stays open: a host name has no address here, and a variable that nobody
set no meaning.
"""

import re
from collections.abc import Iterator, Mapping
from ipaddress import IPv6Address, ip_address

from msgspec import Struct

from gossip.host_port import MAX_PORT, host_port
from lb.haproxy.config.parser import Line, Section, sections, unquoted
from lb.policy.validation import WILDCARDS

_PROTOCOLS = ("ip", "ipv", "tcp", "mptcp")
_PREFIX = re.compile(r"(?:(stream|dgram|quic)\+)?(?:([a-z]+)([46]?)@)?")
_PORTS = re.compile(r"([0-9]{1,5})(?:-([0-9]{1,5}))?")
_VARIABLE = re.compile(r"\$(?:\{(\w+)(?:\[\*\])?(?:-([^}]*))?\}|(\w+))", re.ASCII)
_LOCAL_NAMES = {"localhost": "127.0.0.1"}


class Listener(Struct, frozen=True, order=True):
    """An address on which HAProxy listens; `host` is "" if only a look-up of its name can tell it."""

    host: str
    port: int

    def __str__(self) -> str:
        """Return ``host:port``, an IPv6 host in brackets."""
        return host_port(self.host, self.port)


Variables = Mapping[str, str]


def listeners(content: bytes, variables: Variables | None = None) -> dict[Listener, tuple[str, ...]]:
    """Return the TCP addresses on which `content` listens, each with the options of its line.

    `variables` are those of HAProxy's environment, None if they are unknown. An address that needs another
    one is left out, unless the file itself sets it.
    """
    return {
        listener: line.words[at + 1 :]
        for line, at, known in _lines(content, variables)
        for address in addresses(line.words[at], known)
        for listener in parse_listener(address)
    }


def peers(content: bytes, variables: Variables | None = None) -> frozenset[Listener]:
    """Return the addresses in ``peers`` sections: one is our own, and there is a HAProxy behind each."""
    found: set[Listener] = set()
    for section in sections(content):
        for line in section.lines if section.keyword == "peers" else ():
            if line.words[0] in ("peer", "server") and len(line.words) > 2:
                for address in addresses(line.words[2], variables):
                    found.update(parse_listener(address))
    return frozenset(found)


def parse_listener(text: str) -> Iterator[Listener]:
    """Yield the listeners of one address, one for each port; none for what is no TCP address."""
    prefix = _PREFIX.match(text)
    assert prefix is not None, "it also matches nothing"
    kind, protocol, version = prefix.groups()
    host, colon, ports = text[prefix.end() :].rpartition(":")
    found = _PORTS.fullmatch(ports)
    is_tcp = kind in (None, "stream") and protocol in (None, *_PROTOCOLS) and not host.startswith("/")
    if not is_tcp or not colon or found is None:
        return
    first, last = int(found[1]), int(found[2] or found[1])
    host = _canonical(host.removeprefix("[").removesuffix("]"), version)
    for port in range(max(first, 1), min(last, MAX_PORT) + 1 if last <= MAX_PORT else 0):
        yield Listener(host, port)


def _canonical(host: str, version: str | None) -> str:
    if host in ("", "*"):
        return WILDCARDS[version == "6"]
    try:
        address = ip_address(host)
    except ValueError:
        return _LOCAL_NAMES.get(host, "")
    mapped = address.ipv4_mapped if isinstance(address, IPv6Address) else None
    return str(mapped or address)


def _lines(content: bytes, variables: Variables | None) -> Iterator[tuple[Line, int, Variables | None]]:
    """Yield each line that listens, the index of its address, and the variables that hold there."""
    known = variables
    for section in sections(content):
        for line in section.lines:
            if section.keyword == "global":
                known = _after(line, known)
            at = _index_of_address(section, line)
            if at and len(line.words) > at:
                yield line, at, known


def _index_of_address(section: Section, line: Line) -> int:
    if line.words[0] == "bind":
        return 1
    return 2 if section.keyword == "global" and line.words[:2] == ("stats", "socket") else 0


def _after(line: Line, variables: Variables | None) -> Variables | None:
    """Return the variables that hold below a line of ``global``."""
    words = tuple(map(unquoted, line.words))
    if words[0] in ("setenv", "presetenv") and len(words) > 2:
        is_kept = words[0] == "presetenv" and words[1] in (variables or {})
        return variables if is_kept else {**(variables or {}), words[1]: words[2]}
    return variables


def addresses(word: str, variables: Variables | None) -> list[str]:
    """Return the addresses in a word, without quotes and variables; none if a variable is unknown."""
    missing = False

    def value(found: re.Match[str]) -> str:
        nonlocal missing
        known = (variables or {}).get(found[1] or found[3], found[2])
        missing = missing or known is None
        return known or ""

    text = _VARIABLE.sub(value, unquoted(word))
    return [] if missing else text.split(" ")[0].split(",")
