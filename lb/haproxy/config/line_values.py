"""Parses the values in a line of haproxy.cfg, so that two spellings of one value compare equal. No I/O."""

from collections.abc import Hashable, Mapping, Sequence

from lb.haproxy.config.parser import unquoted
from lb.haproxy.config.proxy import seconds_of

_DEFAULT_UNITS = {
    **dict.fromkeys(("timeout", "inter", "fastinter", "downinter"), "ms"),
    **dict.fromkeys(("srvtcpka-idle", "srvtcpka-intvl"), "s"),
}
"""The keywords that take a time, each with the unit that HAProxy assumes for a bare number."""
_ORDERED_WORDS = {"retry-on": 1, "acl": 3}
"""The keywords that end in a list whose order has no effect, each with the number of words before it."""


def line_value(words: Sequence[str]) -> tuple[Hashable, ...]:
    """Return what the line with these `words` means to HAProxy."""
    values = [_word_value(words[0], word) for word in words]
    start = _ORDERED_WORDS.get(words[0])
    return tuple(values) if start is None else (*values[:start], frozenset(values[start:]))


def option_values(options: Mapping[str, str]) -> dict[str, Hashable]:
    """Return what each of a server's `options` means to HAProxy."""
    return {keyword: _word_value(keyword, word) for keyword, word in options.items()}


def _word_value(keyword: str, word: str) -> int | str:
    """Return a time in microseconds, a number as an integer, and any other word without its quotes."""
    text = unquoted(word)
    is_number = text.isascii() and text.isdecimal() and len(text) <= 10
    if keyword in _DEFAULT_UNITS:
        seconds = seconds_of(text + _DEFAULT_UNITS[keyword] if is_number else text)
        return text if seconds is None else round(seconds * 1e6)
    return int(text) if is_number else text
