"""Parse and format durations: a number of seconds, or Go's notation (``5s``, ``1m30s``, ``250ms``)."""

import math
import re

from gossip.settings.lenient import quoted

_UNITS = {
    "ns": 1e-9,
    "us": 1e-6,
    "µs": 1e-6,  # the micro sign
    "μs": 1e-6,  # the Greek letter
    "ms": 1e-3,
    "s": 1.0,
    "m": 60.0,
    "h": 3600.0,
}
_COMPONENT = re.compile(r"(\d+(?:\.\d*)?|\.\d+)(ns|us|[µμ]s|ms|s|m|h)")
MAX_SECONDS = 10 * 366 * 86400.0
"""Ten years: far beyond any use, and small enough to be added to a clock."""


class Seconds(float):
    """A duration in seconds. The separate type lets settings accept both a number and Go's notation."""

    __slots__ = ()


def parse_duration(value: object) -> Seconds:
    """Return `value` in seconds, from a number or from Go's notation.

    Raises:
        TypeError: `value` is neither a number nor a string.
        ValueError: `value` is not a duration, or is negative or longer than `MAX_SECONDS` (ten years).
    """
    if isinstance(value, str):
        seconds = _parse_text(value.strip())
    elif isinstance(value, int | float) and not isinstance(value, bool):
        seconds = float(min(value, 2 * MAX_SECONDS))  # an integer may be too large for a float
    else:
        raise TypeError(f"expected a duration such as 5s or 1m30s, got {quoted(value)}")
    if not math.isfinite(seconds) or not 0 <= seconds <= MAX_SECONDS:
        raise ValueError(f"duration {quoted(value)} is not between 0 and ten years")
    return Seconds(seconds)


def duration_text(seconds: float) -> str:
    """Return `seconds` in Go's notation, rounded to milliseconds."""
    return f"{seconds:.3f}".rstrip("0").rstrip(".") + "s"


def _parse_text(text: str) -> float:
    try:
        return float(text)
    except ValueError:
        pass
    text = text.removeprefix("+")  # Go accepts a sign
    total, position = 0.0, 0
    while component := _COMPONENT.match(text, position):
        total += float(component[1]) * _UNITS[component[2]]
        position = component.end()
    if position != len(text) or not text:
        raise ValueError(f"expected a duration such as 5s or 1m30s, got {quoted(text)}")
    return total
