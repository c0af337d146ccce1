"""Parses haproxy.cfg into its servers and its other lines, at the cost of what has changed. No I/O.

Successive configurations differ in a few ``server`` lines out of thousands. `outline` therefore parses only
the abridged file (see `lb.haproxy.config.parser.abridged`) anew. A backend whose ``server`` lines have the
same text as in a recent configuration shares its `BackendServers` object with that configuration, so callers
can skip the backend with ``is``. In any other backend, only the new lines are parsed.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from sys import intern

from msgspec import Struct

from lb.haproxy.config.addresses import Addresses, AddressGroup
from lb.haproxy.config.parser import (
    BACKEND_SECTIONS,
    CONDITIONAL_DEPTH,
    DIGEST_LINES,
    Section,
    ServerAddress,
    ServerName,
    abridged,
    sections,
    server_address,
    server_weight,
    split_runs,
    split_words,
    templated_servers,
)

MAX_RECENT = 6
"""Outlines that are kept: of the running, an intermediate and the desired file, and their managed parts."""


class ServerLine(Struct, frozen=True, gc=False):
    """A parsed ``server`` line. `weight` is as in `lb.haproxy.config.parser.server_weight`."""

    address: ServerAddress
    options: tuple[str, ...]
    weight: int


class BackendServers:
    """The ``server`` lines of one backend. `text` has these lines, and nothing else."""

    def __init__(self, backend: str, text: bytes, similar: "BackendServers | None") -> None:
        """Parse the lines of `text` that `similar`, another version of this backend, does not have."""
        known = {} if similar is None else similar.by_text
        self.text = text
        self.by_text: Mapping[bytes, ServerLine] = {
            line: known.get(line) or _parse_line(backend, line) for line in text.split(b"\n")[:-1]
        }
        self.lines: Mapping[ServerName, ServerLine] = {s.address.name: s for s in self.by_text.values()}
        self.addresses = AddressGroup(line.address for line in self.lines.values())


class Outline:
    """One configuration.

    Attributes:
        abridged: the file without most of its ``server`` lines.
        backends: the servers of each ``backend`` and ``listen`` section.
        other_lines: the words of all lines except the digest, comments and the servers of backends. Servers
            inside an ``.if`` are included.
    """

    def __init__(self, content: bytes, recent: Sequence["Outline"] = ()) -> None:
        """Parse `content`. The `recent` outlines, newest first, save time and do not affect the result."""
        self.content = content
        self.abridged = abridged(content)
        self.other_lines: list[tuple[str, ...]] = []
        runs = dict(_numbered_runs(content))
        texts: dict[str, list[bytes]] = defaultdict(list)
        for section in sections(self.abridged):
            servers = self._read_section(section, runs)
            if section.keyword in BACKEND_SECTIONS:
                texts[section.name] += servers
        self.backends = {name: _backend(name, b"".join(parts), recent) for name, parts in texts.items()}

    @cached_property
    def addresses(self) -> Addresses:
        """All servers, including those of ``server-template`` lines."""
        templated = AddressGroup(templated_servers(sections(self.abridged)))
        return Addresses((templated, *(backend.addresses for backend in self.backends.values())))

    def _read_section(self, section: Section, runs: Mapping[int, bytes]) -> list[bytes]:
        """Return the text of the section's servers, and add its remaining lines to `other_lines`."""
        servers, depth = [], 0
        self.other_lines.append(section.header.words)
        for line in section.lines:
            depth += CONDITIONAL_DEPTH.get(line.words[0], 0)
            is_server = (
                section.keyword in BACKEND_SECTIONS and line.words[0] == "server" and len(line.words) > 2
            )
            if is_server:
                servers.append(runs.get(line.number) or f"{line.text}\n".encode())
            if (is_server and not depth) or line.words[:2] in DIGEST_LINES:
                continue
            run = runs.get(line.number)
            self.other_lines += [line.words] if run is None else map(_words, run.split(b"\n")[:-1])
        return servers


_recent: tuple[Outline, ...] = ()  # most recently used first; replaced as a whole, because threads share it


def outline(content: bytes) -> Outline:
    """Return the outline of `content`, reusing as much as possible from recent calls."""
    global _recent
    recent = _recent
    found = next((each for each in recent if each.content == content), None) or Outline(content, recent)
    _recent = (found, *(each for each in recent if each is not found))[:MAX_RECENT]
    return found


def differing_servers(first: Outline, second: Outline) -> set[ServerName]:
    """Return the servers whose lines differ between two configurations, or that only one of them has."""
    found: set[ServerName] = set()
    for backend in first.backends.keys() | second.backends.keys():
        old, new = (
            each.backends[backend].lines if backend in each.backends else {} for each in (first, second)
        )
        if old is not new:
            found.update(name for name, _ in old.items() ^ new.items())
    return found


def _backend(name: str, text: bytes, recent: Sequence[Outline]) -> BackendServers:
    versions = [each.backends[name] for each in recent if name in each.backends]
    similar = min(versions, key=lambda version: abs(len(version.text) - len(text)), default=None)
    return next((each for each in versions if each.text == text), None) or BackendServers(name, text, similar)


def _numbered_runs(content: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield each run of ``server`` lines with the number of its first line in the abridged file."""
    pieces, number = split_runs(content), 0
    for before, run in zip(pieces[::2], pieces[1::2], strict=False):
        number += before.count(b"\n") + 1
        yield number, run


def _parse_line(backend: str, line: bytes) -> ServerLine:
    words = _words(line)
    options = tuple(map(intern, words[3:]))
    return ServerLine(server_address(backend, words), options, server_weight(options))


def _words(line: bytes) -> tuple[str, ...]:
    return split_words(line.decode("utf-8", "replace"))
