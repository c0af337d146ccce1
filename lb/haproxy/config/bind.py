"""Finds the addresses that HAProxy listens on, by parsing its configuration. No I/O.

All address forms in HAProxy's configuration manual are supported: see its sections on ``bind``, environment
variables and address formats. Values that depend on the host are not guessed. Host names are not resolved,
and an address that uses an unknown environment variable is skipped.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from ipaddress import IPv6Address, ip_address

from msgspec import Struct

from gossip.text.host_port import MAX_PORT, host_port
from lb.haproxy.config.parser import Line, Section, sections, unquoted
from lb.policy.validation import WILDCARDS

_PROTOCOLS = ("ip", "ipv", "tcp", "mptcp")
_PREFIX = re.compile(r"(?:(stream|dgram|quic)\+)?(?:([a-z]+)([46]?)@)?")
_PORTS = re.compile(r"([0-9]{1,5})(?:-([0-9]{1,5}))?")
_VARIABLE = re.compile(r"\$(?:\{(\w+)(?:\[\*\])?(?:-([^}]*))?\}|(\w+))", re.ASCII)
_LOCAL_NAMES = {"localhost": "127.0.0.1"}


class Listener(Struct, frozen=True, order=True):
    """An address that HAProxy listens on. `host` is "" for a host name that would have to be resolved."""

    host: str
    port: int

    def __str__(self) -> str:
        """Return ``host:port``, with an IPv6 host in brackets."""
        return host_port(self.host, self.port)


Variables = Mapping[str, str]


def listeners(content: bytes, variables: Variables | None = None) -> dict[Listener, tuple[str, ...]]:
    """Return the TCP addresses that `content` listens on, each with the options of its line.

    `variables` is HAProxy's environment, or None if it is unknown. An address is skipped if it uses a
    variable that is set neither in `variables` nor by the configuration itself.
    """
    return listeners_in(sections(content), variables)


def listeners_in(found: Iterable[Section], variables: Variables | None) -> dict[Listener, tuple[str, ...]]:
    """Return the `listeners` of a configuration that is already parsed."""
    return {
        listener: line.words[address_index + 1 :]
        for line, address_index, known in _listening_lines(found, variables)
        for address in addresses(line.words[address_index], known)
        for listener in parse_listener(address)
    }


def peers(content: bytes, variables: Variables | None = None) -> frozenset[Listener]:
    """Return the addresses in ``peers`` sections. Each belongs to an HAProxy: the local one or a peer."""
    found: set[Listener] = set()
    for section in sections(content):
        for line in section.lines if section.keyword == "peers" else ():
            if line.words[0] in ("peer", "server") and len(line.words) > 2:
                for address in addresses(line.words[2], variables):
                    found.update(parse_listener(address))
    return frozenset(found)


def parse_listener(text: str) -> Iterator[Listener]:
    """Yield one listener for each port of the address `text`. Yield nothing if it is not a TCP address."""
    prefix = _PREFIX.match(text)
    assert prefix is not None, "the pattern also matches the empty string"
    kind, protocol, version = prefix.groups()
    host, colon, ports = text[prefix.end() :].rpartition(":")
    found = _PORTS.fullmatch(ports)
    is_tcp = kind in (None, "stream") and protocol in (None, *_PROTOCOLS) and not host.startswith("/")
    if not is_tcp or not colon or found is None:
        return
    first, last = int(found[1]), int(found[2] or found[1])
    host = _canonical_host(host.removeprefix("[").removesuffix("]"), version)
    for port in range(max(first, 1), min(last, MAX_PORT) + 1 if last <= MAX_PORT else 0):
        yield Listener(host, port)


def _canonical_host(host: str, version: str | None) -> str:
    if host in ("", "*"):
        return WILDCARDS[version == "6"]
    try:
        address = ip_address(host)
    except ValueError:
        return _LOCAL_NAMES.get(host, "")
    mapped = address.ipv4_mapped if isinstance(address, IPv6Address) else None
    return str(mapped or address)


def _listening_lines(
    found: Iterable[Section], variables: Variables | None
) -> Iterator[tuple[Line, int, Variables | None]]:
    """Yield each line that opens a listener, the index of its address token, and the variables in effect."""
    known = variables
    for section in found:
        for line in section.lines:
            if section.keyword == "global":
                known = variables_after(line, known)
            address_index = _index_of_address(section, line)
            if address_index and len(line.words) > address_index:
                yield line, address_index, known


def _index_of_address(section: Section, line: Line) -> int:
    """Return the index of the address token in `line`, or 0 if the line does not open a listener."""
    if line.words[0] == "bind":
        return 1
    return 2 if section.keyword == "global" and line.words[:2] == ("stats", "socket") else 0


def variables_after(line: Line, variables: Variables | None) -> Variables | None:
    """Return the variables in effect after `line` of the ``global`` section."""
    words = tuple(map(unquoted, line.words))
    if words[0] in ("setenv", "presetenv") and len(words) > 2:
        is_kept = words[0] == "presetenv" and words[1] in (variables or {})
        return variables if is_kept else {**(variables or {}), words[1]: words[2]}
    return variables


def addresses(word: str, variables: Variables | None) -> list[str]:
    """Return the addresses in the token `word`, with quotes removed and variables expanded.

    Return an empty list if the token uses an unknown variable.
    """
    text = expand_variables(word, variables)
    return [] if text is None else text.split(" ")[0].split(",")


def expand_variables(word: str, variables: Variables | None) -> str | None:
    """Return `word` with quotes removed and variables expanded, or None if a variable is unknown."""
    missing = False

    def expand(found: re.Match[str]) -> str:
        nonlocal missing
        known = (variables or {}).get(found[1] or found[3], found[2])
        missing = missing or known is None
        return known or ""

    text = _VARIABLE.sub(expand, unquoted(word))
    return None if missing else text
