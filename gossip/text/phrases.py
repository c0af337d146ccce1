"""Counts, lists, durations and shortened texts as they appear in messages."""

from collections.abc import Sequence

_ELLIPSIS = "..."
_UNITS = (("d", 86_400), ("h", 3600), ("min", 60))


def counted(number: int, noun: str) -> str:
    """Return "1 server" or "2 servers"."""
    return f"{number} {noun}{'' if number == 1 else 's'}"


def listed(names: Sequence[str], limit: int, *, total: int | None = None, separator: str = ", ") -> str:
    """Return "a, b" or "a, b and 2 more", with at most `limit` names.

    `total` is the length of the whole list, if `names` is only its beginning.
    """
    shown = names[:limit]
    omitted = (len(names) if total is None else total) - len(shown)
    text = separator.join(shown)
    return f"{text} and {omitted} more" if omitted else text


def duration_text(seconds: float) -> str:
    """Return a duration in the largest unit that it has at least twice: "90 s", "2 min", "47 h", "2 d"."""
    whole = max(0, int(seconds))
    for unit, length in _UNITS:
        if whole >= 2 * length:
            return f"{whole // length} {unit}"
    return f"{whole} s"


def shortened(text: str, limit: int) -> str:
    """Return `text` in at most `limit` characters. A longer text ends with a whole word and "..."."""
    if len(text) <= limit:
        return text
    room = limit - len(_ELLIPSIS)
    if room <= 0:
        return ""
    whole_words = text[: room + 1].rpartition(" ")[0].rstrip(" ,;:(")
    has_long_word = 2 * len(whole_words) < room  # such as a path, whose beginning is worth showing
    return (text[:room] if has_long_word else whole_words) + _ELLIPSIS
