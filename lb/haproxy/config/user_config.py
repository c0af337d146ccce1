"""A model of a user-managed haproxy.cfg: its proxies, and where to insert lines. No I/O.

A proxy's ``defaults`` section can be in another of HAProxy's files. Conditional ``.if`` blocks (section 2.4
of HAProxy's configuration manual) are not evaluated, so new lines are inserted only outside these blocks.
"""

import re
from collections.abc import Iterator

from msgspec import Struct

from gossip.errors import ConfigError
from lb.haproxy.config.bind import Variables, addresses
from lb.haproxy.config.includes import FileSet, IncludedFile
from lb.haproxy.config.parser import (
    BACKEND_SECTIONS,
    CONDITIONAL_DEPTH,
    WAIT_NAME,
    WHITESPACE,
    Line,
    Section,
    global_lines,
    sections,
)
from lb.haproxy.config.proxy import Proxy, proxies_of

_BEFORE_RULES = ("http-request", "redirect", "use_backend", "use-server")
"""Managed rules are inserted above the first line with one of these keywords.

HAProxy warns about ``http-request`` rules that follow some of these keywords. A user's rule above a managed
rule could also end rule evaluation before the managed rule runs.
"""
RESPONSE_RULES = ("http-response", "http-after-response")
_INDENT = "    "
_SOCKET_PREFIX = re.compile(r"(unix|uxst)@")


class InsertionPoint(Struct, frozen=True):
    """A position between two lines: the number of lines `above` it, and the indentation to use."""

    above: int
    indent: str = _INDENT


class UserConfig:
    """The sections of a user-managed haproxy.cfg, and of the other `files` that HAProxy loads."""

    __slots__ = ("_depths", "_proxies", "all_sections", "is_known", "sections")

    def __init__(self, base: bytes, files: FileSet = FileSet()) -> None:  # noqa: B008 - frozen
        self.sections = sections(base)
        self.all_sections = (*sections_of(files.above), *self.sections, *sections_of(files.below))
        self._proxies = {proxy.section.header: proxy for proxy in proxies_of(self.all_sections)}
        self.is_known = files.is_known
        self._depths = dict(_depths(self.sections))

    @property
    def backends(self) -> tuple[str, ...]:
        """The names of the ``backend`` and ``listen`` sections."""
        names = (section.name for section in self.sections if section.keyword in BACKEND_SECTIONS)
        return tuple(name for name in names if name not in ("", WAIT_NAME))

    def proxy(self, name: str) -> Proxy:
        """Return the ``backend`` or ``listen`` section called `name`.

        Raises:
            ConfigError: the section does not exist, or it starts inside an ``.if`` block.
        """
        found = [s for s in self.sections if s.keyword in BACKEND_SECTIONS and s.name == name]
        if not found:
            available = ", ".join(self.backends) or "none"
            others = [
                s.header.file for s in self.all_sections if s.keyword in BACKEND_SECTIONS and s.name == name
            ]
            hint = f"{others[0]} has it: see --config-path" if others else "see --backend"
            raise ConfigError(f"there is no backend {name!r}: the file has {available} ({hint})")
        section = found[0]
        if self._depths[section.header.number][0]:
            raise ConfigError(
                f"line {section.header.number}: '{section}' begins inside an .if block, so it may "
                "be missing: put the .if inside the section"
            )
        return self._proxies[section.header]

    def clients(self) -> tuple[Proxy, ...]:
        """Return the ``frontend`` and ``listen`` sections that are in HTTP mode."""
        return tuple(
            p for p in self._proxies.values() if p.section.keyword in ("frontend", "listen") and p.is_http
        )

    def http_defaults(self) -> Section | None:
        """Return the first unnamed ``defaults`` section in HTTP mode, or else the first unnamed one."""
        unnamed = [proxy for proxy in self._proxies.values() if proxy.section.keyword == "defaults"]
        unnamed = [proxy for proxy in unnamed if not proxy.section.name]
        preferred = [proxy for proxy in unnamed if proxy.is_http] or unnamed
        return preferred[0].section if preferred else None

    def editable(self, *keywords: str) -> Iterator[Proxy]:
        """Yield this file's sections with one of the `keywords`, unless they begin in an ``.if`` block."""
        for section in self.sections:
            if section.keyword in keywords and not self._depths[section.header.number][0]:
                yield self._proxies[section.header]

    def global_lines(self) -> tuple[Line, ...]:
        """Return the lines of all ``global`` sections."""
        return tuple(global_lines(self.all_sections))

    @property
    def is_strict(self) -> bool:
        """Whether HAProxy treats warnings as errors."""
        return any(line.words[0] == "zero-warning" for line in self.global_lines())

    @property
    def hands_over_stick_table(self) -> bool:
        """Whether a stick table chooses servers, and may survive a reload through a local peer."""
        has_peers = any(section.keyword == "peers" for section in self.all_sections)
        return has_peers and any(line.words[0] == "stick" for s in self.all_sections for line in s.lines)

    def global_insertion_point(self) -> InsertionPoint | None:
        """Return where to add lines to ``global``, or None if no ``global`` exists outside an ``.if``."""
        found = [s for s in self.sections if s.keyword == "global" and not self._depths[s.header.number][0]]
        return self.end_of(found[0]) if found else None

    def top(self) -> InsertionPoint:
        """Return where to add a new section: at the top of the file, below any leading comments."""
        return InsertionPoint(min(self._depths, default=1) - 1, "")

    def end_of(self, section: Section) -> InsertionPoint:
        """Return where to add lines at the end of `section`."""
        outside = [line.number for line in section.lines if not self._depths[line.number][1]]
        return InsertionPoint(max(outside, default=section.header.number), _indent(section))

    def rules_point(self, section: Section, *, with_responses: bool = False) -> InsertionPoint:
        """Return where to add an ``http-request`` rule so that it is evaluated before the user's rules.

        `with_responses` asks for a position that also suits rules for responses.
        """
        keywords = (*_BEFORE_RULES, *RESPONSE_RULES) if with_responses else _BEFORE_RULES
        block_start = 0
        for line in section.lines:
            depth, _ = self._depths[line.number]
            block_start = block_start if depth else line.number
            if line.words[0] in keywords:
                return InsertionPoint(block_start - 1, _indent(section))
        return self.end_of(section)


def has_conditions(section: Section) -> bool:
    """Return whether `section` contains ``.if``, ``.elif``, ``.else`` or ``.endif``."""
    return any(line.words[0] in CONDITIONAL_DEPTH for line in section.lines)


def is_socket(line: Line, path: str, variables: Variables | None = None) -> bool:
    """Return whether `line` is a ``stats socket`` line for the socket at `path`."""
    if line.words[:2] != ("stats", "socket") or len(line.words) < 3:
        return False
    return path in [_SOCKET_PREFIX.sub("", address) for address in addresses(line.words[2], variables)]


def sections_of(files: tuple[IncludedFile, ...]) -> Iterator[Section]:
    """Yield the sections of all `files`, in order."""
    for file in files:
        yield from sections(file.content, str(file.path))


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


def _indent(section: Section) -> str:
    """Return the indentation of the section's first line, so that inserted lines match the user's style."""
    text = section.lines[0].text if section.lines else ""
    return text[: len(text) - len(text.lstrip(WHITESPACE))] or _INDENT
