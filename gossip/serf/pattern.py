"""Matches untrusted regular expressions, from IPC clients and queries, against values that peers choose.

Serf uses Go's `regexp` package. This module uses RE2, which has the same syntax and the same guarantee: for
any pattern, matching takes time linear in the length of the value. Importing RE2 costs 3 MB and 10 ms, so it
is imported only when a pattern first needs it.
"""

import re
from collections.abc import Callable

MAX_PATTERN_CHARS = 4096
"""Maximum length of a pattern. Serf has no such limit."""
MAX_PROGRAM_BYTES = 1024 * 1024
"""RE2's memory limit for one pattern. The largest pattern that fits takes 0.15 s to match 512 characters."""
_METACHARACTERS = re.compile(r"[\\^$.|?*+()\[\]{}]")
# A character class compiles to about a dozen RE2 instructions, and a Unicode property to hundreds.
_SETS = re.compile(r"[\[.^\\]")
_PROPERTIES = re.compile(r"\\[pP]")
_SET_SIZE, _PROPERTY_SIZE, _FLAGS_FACTOR = 16, 500, 3
_REPETITION = re.compile(r"(\)?)\{(\d{0,5}),?(\d{0,5})")
_INVALID_BYTES = re.compile("[\udc80-\udcff]")


def anchored(pattern: str) -> Callable[[str], bool]:
    """Return a predicate that matches values against ``^pattern$``, like Serf's filters for listing members.

    Raises:
        ValueError: the pattern is invalid or too long.
    """
    if _is_literal(pattern):
        return lambda value: value == pattern
    return _compile(pattern, f"^{pattern}$")


def contained(pattern: str) -> Callable[[str], bool]:
    """Return a predicate that searches for `pattern` anywhere in a value, like Serf's query filters.

    Raises:
        ValueError: the pattern is invalid or too long.
    """
    if _is_literal(pattern):
        return lambda value: pattern in value
    return _compile(pattern, pattern)


def complexity(pattern: str) -> int:
    """Return an upper estimate of the number of RE2 instructions for `pattern`, without compiling it.

    Repetitions of groups can be nested, so their counts are multiplied. Repetitions of single characters
    cannot be nested, so only the largest count is used.
    """
    if not _METACHARACTERS.search(pattern):
        return 1
    size = len(pattern) + _SET_SIZE * len(_SETS.findall(pattern))
    size += _PROPERTY_SIZE * len(_PROPERTIES.findall(pattern))
    if "(?" in pattern:
        size *= _FLAGS_FACTOR
    most = 1
    for group, low, high in _REPETITION.findall(pattern):
        times = max(int(low or 0), int(high or 0), 1)
        if group:
            size *= times
        else:
            most = max(most, times)
    return size * most


def _is_literal(pattern: str) -> bool:
    if len(pattern) > MAX_PATTERN_CHARS:
        raise ValueError(f"pattern of {len(pattern)} characters: at most {MAX_PATTERN_CHARS} are allowed")
    return not _METACHARACTERS.search(pattern)


def _compile(pattern: str, expression: str) -> Callable[[str], bool]:
    import re2

    options = re2.Options()
    options.log_errors = False
    options.never_capture = True
    options.max_mem = MAX_PROGRAM_BYTES
    try:
        compiled = re2.compile(expression, options)
    except (re2.error, UnicodeEncodeError) as error:
        raise ValueError(f"pattern {pattern[:64]!r}: {_reason(error)}") from None
    # Go decodes each byte that is not valid UTF-8 as U+FFFD.
    return lambda value: compiled.search(_INVALID_BYTES.sub("\ufffd", value)) is not None


def _reason(error: Exception) -> str:
    detail = error.args[0] if error.args else ""
    return detail.decode("utf-8", "replace") if isinstance(detail, bytes) else "not UTF-8"
