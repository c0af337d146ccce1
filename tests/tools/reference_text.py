"""Formats help texts for the generated pages of the manual."""

import re
from collections.abc import Iterable, Sequence

_CODE = re.compile(
    r"`([^`]+)`|(?<!\w)'([^']+)'(?!\w)"
    r"|(?<![\w-])(--[a-z][a-z0-9-]*|[A-Z_]*\*(?::\d+)?|[A-Za-z]+_\w+|\[lb[\w.]*\])"
)
"""Matches quoted text, flags, keys, variables, and text that Markdown would take for emphasis or a link."""


def markdown(text: str) -> str:
    """Return a help text as one line of Markdown."""
    return _CODE.sub(lambda found: f"`{found[1] or found[2] or found[3]}`", " ".join(text.split()))


def table(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a Markdown table."""
    first, *others = (
        "| " + " | ".join(cell.replace("|", r"\|") for cell in row) + " |" for row in (headings, *rows)
    )
    return "\n".join((first, "|---" * len(headings) + "|", *others))


def range_sentence(least: float | None, most: float | None, unit: str = "") -> str:
    """Return the limits of a value. A lower limit that only excludes nonsense, such as -1 ports, gives ""."""
    if least is None:
        return "" if most is None else f"At most {most:g}{unit}."
    if most is not None:
        return f"From {least:g}{unit} to {most:g}{unit}."
    is_obvious = least == 0 or (least == 1 and not unit)
    return "" if is_obvious else f"At least {least:g}{unit}."
