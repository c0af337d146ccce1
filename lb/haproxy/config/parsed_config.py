"""One version of haproxy.cfg, parsed once and never modified. No I/O.

Parsing takes time in proportion to the number of servers, and nothing is cached. Call `parse_config` in a
thread, and pass the result on instead of the bytes.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from sys import intern

from msgspec import Struct

from gossip.errors import ConfigError
from lb.haproxy.config.managed_block import has_managed_block, managed_line_numbers
from lb.haproxy.config.parser import (
    BACKEND_SECTIONS,
    CONDITIONAL_DEPTH,
    DEFAULT_WEIGHT,
    DIGEST_LINES,
    Line,
    Section,
    ServerAddress,
    find_digest,
    sections,
    server_address,
    templated_servers,
)
from lb.haproxy.config.proxy import Proxy, proxies_of, written_weight
from lb.policy.view import ServerName


class ServerLine(Struct, frozen=True, gc=False):
    """A ``server`` line. Two lines are equal if HAProxy would treat them alike in the same backend.

    `weight` is the weight that the member announced: the line's own, or else `DEFAULT_WEIGHT`.
    `Proxy.weight_of` returns the weight that HAProxy uses.
    """

    address: ServerAddress
    options: tuple[str, ...]
    weight: int


class ParsedConfig(Struct, frozen=True, eq=False):
    """A configuration. Compare two of them by their `content`.

    Attributes:
        digest: the digest written in the file, or None. In an unedited file, it equals `file_digest`.
        digest_variable: the environment variable in which a worker reports `digest`.
        other_lines: the words of all lines except the digest, comments and the servers of backends. Servers
            inside an ``.if`` are included. If these lines differ, HAProxy needs a reload.
        servers: the ``server`` lines of all backends, in file order.
        addresses: the address of every server, including those of ``server-template`` lines.
        managed: the servers in managed blocks, or None if the file has no managed blocks.
        proxies: the ``backend`` and ``listen`` sections by name.
        conditional: the names of the `proxies` that begin inside an ``.if``, and may therefore not exist.
    """

    content: bytes
    digest: str | None
    digest_variable: str
    sections: tuple[Section, ...]
    other_lines: tuple[tuple[str, ...], ...]
    servers: Mapping[ServerName, ServerLine]
    addresses: Mapping[ServerName, ServerAddress]
    managed: frozenset[ServerName] | None
    proxies: Mapping[str, Proxy]
    conditional: frozenset[str]

    def __repr__(self) -> str:
        """Return a short description, because the content may be megabytes long and contain secrets."""
        return f"ParsedConfig({len(self.content)} bytes, {len(self.servers)} servers, digest {self.digest})"


def parse_config(content: bytes) -> ParsedConfig:
    """Parse `content`. This never fails, because HAProxy decides what is valid."""
    found = sections(content)
    managed_lines = _managed_lines(content)
    other_lines: list[tuple[str, ...]] = []
    servers: dict[ServerName, ServerLine] = {}
    managed: set[ServerName] = set()
    for section in found:
        other_lines.append(section.header.words)
        for line, is_conditional in _lines_of(section):
            is_server = section.has_server(line)
            if is_server:
                server = _server_line(section.name, line)
                servers[server.address.name] = server
                if managed_lines and line.number in managed_lines:
                    managed.add(server.address.name)
            if is_server and not is_conditional:
                continue
            if line.words[:2] not in DIGEST_LINES:
                other_lines.append(line.words)
    addresses = {address.name: address for address in templated_servers(found)}
    addresses |= {name: server.address for name, server in servers.items()}
    variable, digest = find_digest(content)
    return ParsedConfig(
        content=content,
        digest=digest,
        digest_variable=variable,
        sections=found,
        other_lines=tuple(other_lines),
        servers=servers,
        addresses=addresses,
        managed=None if managed_lines is None else frozenset(managed),
        proxies={p.section.name: p for p in proxies_of(found) if p.section.keyword in BACKEND_SECTIONS},
        conditional=frozenset(_conditional_backends(found)),
    )


def _managed_lines(content: bytes) -> frozenset[int] | None:
    """Return the numbers of the managed lines, or None without managed blocks. Damaged blocks hold none."""
    if not has_managed_block(content):
        return None
    with suppress(ConfigError):
        return managed_line_numbers(content)
    return frozenset()


def _lines_of(section: Section) -> Iterator[tuple[Line, bool]]:
    """Yield each line, and whether it is inside an ``.if`` that begins in this section."""
    depth = 0
    for line in section.lines:
        depth += CONDITIONAL_DEPTH.get(line.words[0], 0)
        yield line, depth != 0


def _conditional_backends(found: tuple[Section, ...]) -> Iterator[str]:
    depth = 0
    for section in found:
        if depth and section.keyword in BACKEND_SECTIONS:
            yield section.name
        depth += sum(CONDITIONAL_DEPTH.get(line.words[0], 0) for line in section.lines)


def _server_line(backend: str, line: Line) -> ServerLine:
    options = tuple(map(intern, line.words[3:]))
    weight = written_weight(options)
    return ServerLine(
        server_address(backend, line.words), options, DEFAULT_WEIGHT if weight is None else weight
    )
