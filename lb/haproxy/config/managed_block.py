"""Marked lines: the part of a person's haproxy.cfg that this program writes. Pure.

Each part stands between two comments. All other lines are their owner's, byte for byte: whoever takes the
marked lines out has the file as it was.
"""

from collections.abc import Iterator, Mapping, Sequence
from io import BytesIO
from itertools import accumulate

from gossip.errors import ConfigError
from lb.haproxy.config.parser import BLANKS, DIGEST_LINES, SECTIONS, WITH_SERVERS, split_words, unquoted

BEGIN = "# gossip-lb: begin"
END = "# gossip-lb: end"
NOTE = "(replaced as members change)"
STATE_KEYWORDS = ("load-server-state-from-file", "server-state-file-name")
"""They name a file that only this program keeps up to date."""


def has_marks(content: bytes) -> bool:
    """Return whether `content` has a marked part."""
    return any(_is(BEGIN, line) for line in BytesIO(content))


def without_marked(content: bytes) -> bytes:
    """Return the owner's lines.

    Raises:
        ConfigError: a part has no end or no beginning, so nobody can tell whose the lines around it are.
    """
    return b"".join(line for line, is_ours in _attributed(content) if not is_ours)


def with_gaps(content: bytes) -> bytes:
    """Return the owner's lines at their places, with an empty line for each marked one.

    Raises:
        ConfigError: as `without_marked`.
    """
    return b"".join(b"\n" if is_ours else line for line, is_ours in _attributed(content))


def owned_above(content: bytes) -> tuple[int, ...]:
    """Return for each line how many lines of the owner are above it; the last value counts all.

    Raises:
        ConfigError: as `without_marked`.
    """
    return tuple(accumulate((not is_ours for _, is_ours in _attributed(content)), initial=0))


def marked_lines(content: bytes) -> frozenset[int]:
    """Return the numbers (from 1) of the marked lines, marks included.

    Raises:
        ConfigError: as `without_marked`.
    """
    return frozenset(number for number, (_, is_ours) in enumerate(_attributed(content), 1) if is_ours)


def only_marked(content: bytes) -> bytes:
    """Return the marked lines, without comments, below the headers of their sections.

    A ``listen`` section counts as a backend.

    Raises:
        ConfigError: as `without_marked`.
    """
    kept: list[str] = []
    for line, is_ours in _attributed(content):
        words = _words(line)
        if words and words[0] in SECTIONS:
            kept.append(
                " ".join(("backend" if words[0] in WITH_SERVERS else words[0], *map(unquoted, words[1:2])))
            )
        elif words and is_ours:
            kept.append(line.decode("utf-8", "replace").rstrip("\n"))
    return "".join(f"{line}\n" for line in kept).encode()


def with_marked(base: bytes, parts: Mapping[int, Sequence[str]]) -> bytes:
    """Return `base` with more lines: each key is the number of owner's lines above its value.

    Raises:
        ConfigError: the last line of `base` is not complete, which HAProxy refuses as well.
    """
    if base and not base.endswith(b"\n"):
        raise ConfigError("the last line has no line break, as if the file were cut: add one")
    owned = list(BytesIO(base))
    merged: list[bytes] = []
    for number in range(len(owned) + 1):
        merged += [f"{line}\n".encode() for line in parts.get(number, ())]
        merged += owned[number : number + 1]
    return b"".join(merged)


def marked(lines: Sequence[str], indent: str) -> tuple[str, ...]:
    """Return `lines` as a marked part, none if there are none."""
    return tuple(f"{indent}{line}" for line in (f"{BEGIN} {NOTE}", *lines, END)) if lines else ()


def find_line(number: int, content: bytes, present: bytes) -> int | str:
    """Return where line `number` of `content` is in the `present` file, as its owner sees it.

    A marked line, which he may not have yet, is returned as text. If his lines differ, the number stays.
    """
    try:
        if not has_marks(content) or without_marked(content) != without_marked(present):
            return number
        rows, there = list(_attributed(content)), list(_attributed(present))
    except ConfigError:
        return number
    if not 1 <= number <= len(rows):
        return number
    line, is_ours = rows[number - 1]
    if is_ours:
        return line.decode("utf-8", "replace").strip(f"{BLANKS}\n")
    at = sum(not ours for _, ours in rows[:number])
    return [index for index, (_, ours) in enumerate(there, 1) if not ours][at - 1]


def unmarked(content: bytes) -> bytes:
    """Return a file that works without this program: the marked lines become the owner's.

    Raises:
        ConfigError: as `without_marked`.
    """
    return b"".join(
        line for line, is_ours in _attributed(content) if not is_ours or not _is_only_for_us(line)
    )


def _is_only_for_us(line: bytes) -> bool:
    words = _words(line)
    is_digest = words[:2] in DIGEST_LINES
    return not words or words[0] in STATE_KEYWORDS or is_digest


def _attributed(content: bytes) -> Iterator[tuple[bytes, bool]]:
    """Yield each line, and whether it is ours; marks are."""
    began = 0
    for number, line in enumerate(BytesIO(content), 1):
        if _is(BEGIN, line):
            if began:
                break
            began = number
        yield line, bool(began)
        if _is(END, line):
            if not began:
                raise ConfigError(f"line {number}: '{END}' has no beginning: remove it")
            began = 0
    if began:
        raise ConfigError(f"line {began}: '{BEGIN}' has no end: write '{END}' below the lines of gossip-lb")


def _is(mark: str, line: bytes) -> bool:
    return line.strip(BLANKS.encode()).startswith(mark.encode())


def _words(line: bytes) -> tuple[str, ...]:
    return split_words(line.decode("utf-8", "replace"))
