"""Finds, inserts and removes the managed blocks in a user-managed haproxy.cfg. No I/O.

A managed block is a group of lines that gossip-lb writes, enclosed by the marker comments `BEGIN` and `END`.
The markers count as part of the block. All other lines are user lines and are preserved byte for byte, so
removing the managed blocks restores the original file.
"""

from collections.abc import Iterator, Mapping, Sequence
from io import BytesIO
from itertools import accumulate

from gossip.errors import ConfigError
from lb.haproxy.config.parser import (
    BACKEND_SECTIONS,
    DIGEST_LINES,
    SECTIONS,
    WHITESPACE,
    split_words,
    unquoted,
)

BEGIN = "# gossip-lb: begin"
END = "# gossip-lb: end"
NOTE = "(replaced as members change)"
STATE_KEYWORDS = ("load-server-state-from-file", "server-state-file-name")
"""Keywords that refer to the server state file, which only gossip-lb keeps up to date."""


def has_managed_block(content: bytes) -> bool:
    """Return whether `content` contains a managed block."""
    return BEGIN.encode() in content and any(_is_marker(BEGIN, line) for line in BytesIO(content))


def remove_managed_blocks(content: bytes) -> bytes:
    """Return `content` with all managed blocks removed.

    Raises:
        ConfigError: a begin or end marker is missing, so managed lines cannot be told from user lines.
    """
    return b"".join(text for text, is_managed in _classify_lines(content) if not is_managed)


def blank_managed_lines(content: bytes) -> bytes:
    """Return `content` with each managed line replaced by an empty line, which preserves line numbers.

    Raises:
        ConfigError: a begin or end marker is missing.
    """
    return b"".join(b"\n" if is_managed else line for line, is_managed in _classify_lines(content))


def count_user_lines_above(content: bytes) -> tuple[int, ...]:
    """Return the number of user lines above each line, followed by the total number of user lines.

    Raises:
        ConfigError: a begin or end marker is missing.
    """
    return tuple(accumulate((not is_managed for _, is_managed in _classify_lines(content)), initial=0))


def managed_line_numbers(content: bytes) -> frozenset[int]:
    """Return the line numbers (starting at 1) of all managed lines, including the markers.

    Raises:
        ConfigError: a begin or end marker is missing.
    """
    return frozenset(
        number for number, (_, is_managed) in enumerate(_classify_lines(content), 1) if is_managed
    )


def extract_managed_lines(content: bytes) -> bytes:
    """Return only the section headers and the managed lines of `content`, without comment lines.

    A ``listen`` header is written as ``backend``.

    Raises:
        ConfigError: a begin or end marker is missing.
    """
    kept: list[str] = []
    for text, is_managed in _classify_lines(content):
        words = _words(text)
        if words and words[0] in SECTIONS:
            keyword = "backend" if words[0] in BACKEND_SECTIONS else words[0]
            kept.append(" ".join((keyword, *map(unquoted, words[1:2]))))
        elif words and is_managed:
            kept.append(text.decode("utf-8", "replace").rstrip("\n"))
    return "".join(f"{line}\n" for line in kept).encode()


def insert_managed_blocks(base: bytes, parts: Mapping[int, Sequence[str]]) -> bytes:
    """Return `base` with the blocks in `parts` inserted. Each key is the number of lines above its block.

    Raises:
        ConfigError: the last line of `base` has no line break. HAProxy rejects such a file too.
    """
    if base and not base.endswith(b"\n"):
        raise ConfigError("the last line has no line break, so the file may be truncated: add a line break")
    user_lines = list(BytesIO(base))
    for number in sorted((number for number in parts if number <= len(user_lines)), reverse=True):
        user_lines.insert(number, "\n".join((*parts[number], "")).encode())
    return b"".join(user_lines)


def make_managed_block(lines: Sequence[str], indent: str) -> tuple[str, ...]:
    """Return `lines`, indented and enclosed in markers. Return an empty tuple if `lines` is empty."""
    return tuple(f"{indent}{line}" for line in (f"{BEGIN} {NOTE}", *lines, END)) if lines else ()


def locate_line(number: int, content: bytes, present: bytes) -> int | str:
    """Translate line `number` of the candidate `content` to a line number in `present`, the file on disk.

    Error messages use the result, so that the operator can find the line. A managed line may not be on disk
    yet, so its text is returned instead of a number. If the user lines of the two files differ, `number` is
    returned unchanged.
    """
    try:
        if not has_managed_block(content) or remove_managed_blocks(content) != remove_managed_blocks(present):
            return number
        rows, present_rows = list(_classify_lines(content)), list(_classify_lines(present))
    except ConfigError:
        return number
    if not 1 <= number <= len(rows):
        return number
    line, is_managed = rows[number - 1]
    if is_managed:
        return line.decode("utf-8", "replace").strip(f"{WHITESPACE}\n")
    user_line_count = sum(not managed for _, managed in rows[:number])
    return [index for index, (_, managed) in enumerate(present_rows, 1) if not managed][user_line_count - 1]


def unmark_blocks(content: bytes) -> bytes:
    """Return a configuration that works without gossip-lb, in which managed lines become user lines.

    The markers, the digest and the state file settings are removed.

    Raises:
        ConfigError: a begin or end marker is missing.
    """
    return b"".join(
        line for line, is_managed in _classify_lines(content) if not is_managed or not _needs_gossip_lb(line)
    )


def _needs_gossip_lb(line: bytes) -> bool:
    """Return whether a managed line is of no use without gossip-lb."""
    words = _words(line)
    is_digest = words[:2] in DIGEST_LINES
    return not words or words[0] in STATE_KEYWORDS or is_digest


def _classify_lines(content: bytes) -> Iterator[tuple[bytes, bool]]:
    """Yield each line together with whether it belongs to a managed block."""
    begin_line = 0
    for number, text in enumerate(BytesIO(content), 1):
        is_comment = text.lstrip().startswith(b"#")  # saves two slower tests for most lines
        if is_comment and _is_marker(BEGIN, text):
            if begin_line:
                break
            begin_line = number
        yield text, bool(begin_line)
        if is_comment and _is_marker(END, text):
            if not begin_line:
                raise ConfigError(f"line {number}: '{END}' has no beginning: remove it")
            begin_line = 0
    if begin_line:
        raise ConfigError(
            f"line {begin_line}: '{BEGIN}' has no end: write '{END}' below the lines of gossip-lb"
        )


def _is_marker(marker: str, line: bytes) -> bool:
    return line.strip(WHITESPACE.encode()).startswith(marker.encode())


def _words(line: bytes) -> tuple[str, ...]:
    return split_words(line.decode("utf-8", "replace"))
