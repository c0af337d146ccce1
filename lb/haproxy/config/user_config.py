"""A model of a user-managed haproxy.cfg: the settings of each backend, and where to insert lines. No I/O.

A section's effective settings are its own lines plus the lines of its ``defaults`` section (section 4 of
HAProxy's configuration manual). That is the ``defaults`` section named by ``from``, or else the nearest
preceding one, which can be in another file.

Conditional ``.if`` blocks (section 2.4) are not evaluated. New lines are inserted only outside these blocks,
and a setting in any branch is treated as being in effect.
"""

import re
from collections.abc import Iterator

from msgspec import Struct

from gossip.errors import ConfigError
from lb.haproxy.config.bind import Variables, addresses
from lb.haproxy.config.includes import FileSet, IncludedFile
from lb.haproxy.config.parser import (
    BACKEND_SECTIONS,
    WHITESPACE,
    Line,
    Section,
    sections,
    server_options,
    unquoted,
)

_BEFORE_RULES = ("http-request", "redirect", "use_backend", "use-server")
"""Managed rules are inserted above the first line with one of these keywords.

HAProxy warns about ``http-request`` rules that follow some of these keywords. A user's rule above a managed
rule could also end rule evaluation before the managed rule runs.
"""
_INDENT = "    "
_SOCKET_PREFIX = re.compile(r"(unix|uxst)@")
CONDITIONAL_DEPTH = {".if": 1, ".elif": 0, ".else": 0, ".endif": -1}
"""How each directive changes the nesting depth of ``.if`` blocks.

Other directives that start with a dot, such as ``.notice``, are treated as ordinary lines.
"""


class InsertionPoint(Struct, frozen=True):
    """A position between two lines: the number of lines `above` it, and the indentation to use."""

    above: int
    indent: str = _INDENT


class Proxy(Struct, frozen=True):
    """A ``backend`` or ``listen`` section with its effective settings.

    `effective_lines` holds the lines of its ``defaults``, followed by its own lines.
    `end` is the end of the section.
    """

    section: Section
    effective_lines: tuple[Line, ...]
    end: InsertionPoint
    rules: InsertionPoint
    """Where to insert an ``http-request`` rule so that it is evaluated before the user's rules."""
    is_known: bool = True
    """Whether `effective_lines` is complete. Unknown files may hold the ``defaults``."""

    @property
    def is_http(self) -> bool:
        """Whether the proxy is in HTTP mode."""
        return _is_http(self.effective_lines)

    def find(self, *words: str) -> Line | None:
        """Return the last effective line that starts with `words`, or with ``no`` followed by `words`."""
        found = [
            line
            for line in self.effective_lines
            if words in (line.words[: len(words)], _negated(line, len(words)))
        ]
        return found[-1] if found else None

    def server_keywords(self) -> frozenset[str]:
        """Return the names of all options that the user sets with ``default-server``."""
        lines = [line.words[1:] for line in self.effective_lines if line.words[0] == "default-server"]
        return frozenset(option for words in lines for option in server_options(words))


class UserConfig:
    """The sections of a user-managed haproxy.cfg, and of the other `files` that HAProxy loads."""

    __slots__ = ("_all_sections", "_depths", "is_known", "sections")

    def __init__(self, base: bytes, files: FileSet = FileSet()) -> None:  # noqa: B008 - frozen
        self.sections = sections(base)
        self._all_sections = (*_sections_of(files.above), *self.sections, *_sections_of(files.below))
        self.is_known = files.is_known
        self._depths = dict(_depths(self.sections))

    @property
    def backends(self) -> tuple[str, ...]:
        """The names of the ``backend`` and ``listen`` sections."""
        return _backends(self.sections)

    def proxy(self, name: str) -> Proxy:
        """Return the ``backend`` or ``listen`` section called `name`.

        Raises:
            ConfigError: the section does not exist, or it starts inside an ``.if`` block.
        """
        found = [s for s in self.sections if s.keyword in BACKEND_SECTIONS and s.name == name]
        if not found:
            available = ", ".join(self.backends) or "none"
            others = [
                s.header.file for s in self._all_sections if s.keyword in BACKEND_SECTIONS and s.name == name
            ]
            hint = f"{others[0]} has it: see --config-path" if others else "see --backend"
            raise ConfigError(f"there is no backend {name!r}: the file has {available} ({hint})")
        section = found[0]
        if self._depths[section.header.number][0]:
            raise ConfigError(
                f"line {section.header.number}: '{section}' begins inside an .if block, so it may "
                "be missing: put the .if inside the section"
            )
        return Proxy(
            section,
            self._effective_lines(section),
            self._end_of(section),
            self._rules_point(section),
            self.is_known or self._defaults_of(section) is not None,
        )

    def clients(self) -> tuple[Section, ...]:
        """Return the ``frontend`` and ``listen`` sections that are in HTTP mode."""
        listening = [s for s in self._all_sections if s.keyword in ("frontend", "listen")]
        return tuple(s for s in listening if _is_http(self._effective_lines(s)))

    def has_setting(self, section: Section, *words: str) -> bool:
        """Return whether `section` or its ``defaults`` has a line that starts with `words`."""
        return any(line.words[: len(words)] == words for line in self._effective_lines(section))

    def http_defaults(self) -> Section | None:
        """Return the first unnamed ``defaults`` section in HTTP mode, or else the first unnamed one."""
        unnamed = [s for s in self.sections if s.keyword == "defaults" and not s.name]
        return next((s for s in unnamed if _is_http(self._effective_lines(s))), next(iter(unnamed), None))

    def global_lines(self) -> tuple[Line, ...]:
        """Return the lines of all ``global`` sections."""
        return tuple(line for s in self._all_sections if s.keyword == "global" for line in s.lines)

    @property
    def is_strict(self) -> bool:
        """Whether HAProxy treats warnings as errors."""
        return any(line.words[0] == "zero-warning" for line in self.global_lines())

    def global_insertion_point(self) -> InsertionPoint | None:
        """Return where to add lines to ``global``, or None if no ``global`` exists outside an ``.if``."""
        found = [s for s in self.sections if s.keyword == "global" and not self._depths[s.header.number][0]]
        return self._end_of(found[0]) if found else None

    def top(self) -> InsertionPoint:
        """Return where to add a new section: at the top of the file, below any leading comments."""
        return InsertionPoint(min(self._depths, default=1) - 1, "")

    def _effective_lines(self, section: Section) -> tuple[Line, ...]:
        """Return the lines of the section's ``defaults``, followed by the section's own lines."""
        defaults = self._defaults_of(section)
        return (*(() if defaults is None else self._effective_lines(defaults)), *section.lines)

    def _defaults_of(self, section: Section) -> Section | None:
        above = self._all_sections[: self._all_sections.index(section)]
        candidates = [s for s in above if s.keyword == "defaults"]
        header_rest = section.header.words[2 if section.name else 1 :]  # a section may be called "from"
        if header_rest[:1] == ("from",):
            candidates = [s for s in candidates if s.name == unquoted("".join(header_rest[1:2]))]
        elif section.keyword == "defaults":
            return None
        return candidates[-1] if candidates else None

    def _end_of(self, section: Section) -> InsertionPoint:
        outside = [line.number for line in section.lines if not self._depths[line.number][1]]
        return InsertionPoint(max(outside, default=section.header.number), _indent(section))

    def _rules_point(self, section: Section) -> InsertionPoint:
        block_start = 0
        for line in section.lines:
            depth, _ = self._depths[line.number]
            block_start = block_start if depth else line.number
            if line.words[0] in _BEFORE_RULES:
                return InsertionPoint(block_start - 1, _indent(section))
        return self._end_of(section)


def has_conditions(section: Section) -> bool:
    """Return whether `section` contains ``.if``, ``.elif``, ``.else`` or ``.endif``."""
    return any(line.words[0] in CONDITIONAL_DEPTH for line in section.lines)


def is_socket(line: Line, path: str, variables: Variables | None = None) -> bool:
    """Return whether `line` is a ``stats socket`` line for the socket at `path`."""
    if line.words[:2] != ("stats", "socket") or len(line.words) < 3:
        return False
    return path in [_SOCKET_PREFIX.sub("", address) for address in addresses(line.words[2], variables)]


def _sections_of(files: tuple[IncludedFile, ...]) -> Iterator[Section]:
    for file in files:
        yield from sections(file.content, str(file.path))


def _backends(found: tuple[Section, ...]) -> tuple[str, ...]:
    return tuple(s.name for s in found if s.keyword in BACKEND_SECTIONS and s.name)


def _depths(found: tuple[Section, ...]) -> Iterator[tuple[int, tuple[int, int]]]:
    """Yield each line's number, with the nesting depth of ``.if`` blocks before and after the line."""
    depth = 0
    for section in found:
        if section.keyword:
            yield section.header.number, (depth, depth)
        for line in section.lines:
            before = depth
            depth += CONDITIONAL_DEPTH.get(line.words[0], 0)
            yield line.number, (before, depth)


def _is_http(lines: tuple[Line, ...]) -> bool:
    """Return whether the last ``mode`` line selects HTTP. HAProxy's default mode is TCP."""
    modes = [line.words[1:2] for line in lines if line.words[0] == "mode"]
    return modes[-1:] == [("http",)]


def _negated(line: Line, count: int) -> tuple[str, ...]:
    return line.words[1 : count + 1] if line.words[0] == "no" else ()


def _indent(section: Section) -> str:
    """Return the indentation of the section's first line, so that inserted lines match the user's style."""
    text = section.lines[0].text if section.lines else ""
    return text[: len(text) - len(text.lstrip(WHITESPACE))] or _INDENT
