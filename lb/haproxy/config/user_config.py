"""A haproxy.cfg that a person wrote: what it says about each backend, and where lines may be added. Pure.

Settings come from the section itself and from its ``defaults`` (HAProxy's configuration manual, section 4):
those named by ``from``, otherwise the nearest above, be it in another file. ``.if`` blocks (section 2.4) stay
whole: lines are added only outside of them, and what one of their branches says counts as said.
"""

import re
from collections.abc import Iterator

from msgspec import Struct

from gossip.errors import ConfigError
from lb.haproxy.config.bind import Variables, addresses
from lb.haproxy.config.includes import Companion, FileSet
from lb.haproxy.config.parser import BLANKS, WITH_SERVERS, Line, Section, sections, server_options, unquoted

_BEFORE_RULES = ("http-request", "redirect", "use_backend", "use-server")
"""HAProxy warns about rules below some of them, and a rule above ours may end the evaluation."""
_INDENT = "    "
_SOCKET_PREFIX = re.compile(r"(unix|uxst)@")
DEPTH = {".if": 1, ".elif": 0, ".else": 0, ".endif": -1}
"""By how much each word changes the depth of ``.if`` blocks.

Other words with a dot, such as `.notice`, are lines like any other."""


class InsertionPoint(Struct, frozen=True):
    """A gap between lines: how many are above it, and the indentation there."""

    above: int
    indent: str = _INDENT


class Proxy(Struct, frozen=True):
    """A section with servers, and everything that is said for it: first by its defaults, then by itself."""

    section: Section
    said: tuple[Line, ...]
    end: InsertionPoint
    rules: InsertionPoint
    """Where an ``http-request`` is evaluated before the owner's."""
    is_known: bool = True
    """Whether `said` is all: a file that nobody knows yet may have its defaults."""

    @property
    def is_http(self) -> bool:
        """Whether it speaks HTTP."""
        return _is_http(self.said)

    def find(self, *words: str) -> Line | None:
        """Return the last line that sets or, with ``no``, unsets what begins with `words`."""
        found = [
            line for line in self.said if words in (line.words[: len(words)], _negated(line, len(words)))
        ]
        return found[-1] if found else None

    def server_keywords(self) -> frozenset[str]:
        """Return all options that the owner gives to servers by default."""
        lines = [line.words[1:] for line in self.said if line.words[0] == "default-server"]
        return frozenset(option for words in lines for option in server_options(words))


class UserConfig:
    """The sections of one file, and of the `files` that HAProxy reads together with it."""

    __slots__ = ("_all", "_depths", "is_known", "sections")

    def __init__(self, base: bytes, files: FileSet = FileSet()) -> None:  # noqa: B008 - frozen
        self.sections = sections(base)
        self._all = (*_sections_of(files.above), *self.sections, *_sections_of(files.below))
        self.is_known = files.is_known
        self._depths = dict(_depths(self.sections))  # of `.if` blocks, by line: before and after it

    @property
    def backends(self) -> tuple[str, ...]:
        """The names of the sections that have servers."""
        return _backends(self.sections)

    def proxy(self, name: str) -> Proxy:
        """Return the ``backend`` or ``listen`` section `name`.

        Raises:
            ConfigError: there is none, or only an ``.if`` decides whether there is.
        """
        found = [s for s in self.sections if s.keyword in WITH_SERVERS and s.name == name]
        if not found:
            there = ", ".join(self.backends) or "none"
            others = [s.header.file for s in self._all if s.keyword in WITH_SERVERS and s.name == name]
            way = f"{others[0]} has it: see --config-path" if others else "see --backend"
            raise ConfigError(f"there is no backend {name!r}: the file has {there} ({way})")
        section = found[0]
        if self._depths[section.header.number][0]:
            raise ConfigError(
                f"line {section.header.number}: '{section}' begins inside an .if block, so it may "
                "be missing: put the .if inside the section"
            )
        return Proxy(
            section,
            self._said_for(section),
            self._end(section),
            self._rules(section),
            self.is_known or self._defaults_of(section) is not None,
        )

    def clients(self) -> tuple[Section, ...]:
        """Return the sections that speak HTTP with clients."""
        listening = [s for s in self._all if s.keyword in ("frontend", "listen")]
        return tuple(s for s in listening if _is_http(self._said_for(s)))

    def says(self, section: Section, *words: str) -> bool:
        """Return whether a line that begins with `words` holds for `section`."""
        return any(line.words[: len(words)] == words for line in self._said_for(section))

    def http_defaults(self) -> Section | None:
        """Return the first ``defaults`` without a name that are for HTTP, otherwise the first at all."""
        unnamed = [s for s in self.sections if s.keyword == "defaults" and not s.name]
        return next((s for s in unnamed if _is_http(self._said_for(s))), next(iter(unnamed), None))

    def global_lines(self) -> tuple[Line, ...]:
        """Return the lines of all ``global`` sections."""
        return tuple(line for s in self._all if s.keyword == "global" for line in s.lines)

    @property
    def is_strict(self) -> bool:
        """Whether HAProxy takes warnings for errors."""
        return any(line.words[0] == "zero-warning" for line in self.global_lines())

    def global_place(self) -> InsertionPoint | None:
        """Return where lines may be added to ``global``, None if there is no such section to rely on."""
        found = [s for s in self.sections if s.keyword == "global" and not self._depths[s.header.number][0]]
        return self._end(found[0]) if found else None

    def top(self) -> InsertionPoint:
        """Return where a section may be added: above everything but comments."""
        return InsertionPoint(min(self._depths, default=1) - 1, "")

    def _said_for(self, section: Section) -> tuple[Line, ...]:
        defaults = self._defaults_of(section)
        return (*(() if defaults is None else self._said_for(defaults)), *section.lines)

    def _defaults_of(self, section: Section) -> Section | None:
        above = self._all[: self._all.index(section)]
        candidates = [s for s in above if s.keyword == "defaults"]
        inheriting = section.header.words[2 if section.name else 1 :]  # a section may be called "from"
        if inheriting[:1] == ("from",):
            candidates = [s for s in candidates if s.name == unquoted("".join(inheriting[1:2]))]
        elif section.keyword == "defaults":
            return None
        return candidates[-1] if candidates else None

    def _end(self, section: Section) -> InsertionPoint:
        outside = [line.number for line in section.lines if not self._depths[line.number][1]]
        return InsertionPoint(max(outside, default=section.header.number), _indent(section))

    def _rules(self, section: Section) -> InsertionPoint:
        opened = 0
        for line in section.lines:
            depth, _ = self._depths[line.number]
            opened = opened if depth else line.number
            if line.words[0] in _BEFORE_RULES:
                return InsertionPoint(opened - 1, _indent(section))
        return self._end(section)


def has_conditions(section: Section) -> bool:
    """Return whether an ``.if`` block begins, goes on or ends in `section`."""
    return any(line.words[0] in DEPTH for line in section.lines)


def is_socket(line: Line, path: str, variables: Variables | None = None) -> bool:
    """Return whether a line of ``global`` makes a socket for commands at `path`."""
    if line.words[:2] != ("stats", "socket") or len(line.words) < 3:
        return False
    return path in [_SOCKET_PREFIX.sub("", address) for address in addresses(line.words[2], variables)]


def _sections_of(files: tuple[Companion, ...]) -> Iterator[Section]:
    for file in files:
        yield from sections(file.content, str(file.path))


def _backends(found: tuple[Section, ...]) -> tuple[str, ...]:
    return tuple(s.name for s in found if s.keyword in WITH_SERVERS and s.name)


def _depths(found: tuple[Section, ...]) -> Iterator[tuple[int, tuple[int, int]]]:
    depth = 0
    for section in found:
        if section.keyword:
            yield section.header.number, (depth, depth)
        for line in section.lines:
            before = depth
            depth += DEPTH.get(line.words[0], 0)
            yield line.number, (before, depth)


def _is_http(said: tuple[Line, ...]) -> bool:
    """Return what the last ``mode`` says; HAProxy's own default is TCP."""
    modes = [line.words[1:2] for line in said if line.words[0] == "mode"]
    return modes[-1:] == [("http",)]


def _negated(line: Line, count: int) -> tuple[str, ...]:
    return line.words[1 : count + 1] if line.words[0] == "no" else ()


def _indent(section: Section) -> str:
    """Return the indentation of the section's first line: the owner's style."""
    text = section.lines[0].text if section.lines else ""
    return text[: len(text) - len(text.lstrip(BLANKS))] or _INDENT
