"""Prints results as Serf-style columns, as a table in a terminal, or as JSON.

Names, tags and errors come from the network and are untrusted. Every character that could move the cursor,
forge a line or reorder text is escaped. A terminal also gets tabs and other invisible characters escaped.
"""

import os
import re
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress

import click

from gossip.text.escape import printable

COLUMN_GAP = "  "
_UNSAFE = re.compile(r"[\x00-\x08\n-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
"""Control characters except the tab, line separators, overrides of text direction, and invalid bytes."""
_STATUS_STYLES = {"alive": "green", "leaving": "yellow", "left": "bright_black", "failed": "bold red"}

format_option = click.option(
    "--format",
    "output_format",
    type=click.Choice(["text", "json"]),
    default="text",
    show_default=True,
    help="Output format.",
)
"""The ``--format`` flag. The command receives its value as `output_format`."""


def report_progress(text: str) -> None:
    """Write a progress line to standard error. Ignore write errors: the terminal may have closed."""
    with suppress(OSError):
        click.echo(text, err=True)


def field(text: str) -> str:
    """Return a name or a tag for one line of standard output. A script gets harmless characters unchanged."""
    if text.isprintable() or sys.stdout.isatty():
        return printable(text)
    return _UNSAFE.sub(lambda found: printable(found[0]), text)


def show_payload(label: str, payload: bytes) -> None:
    """Print `label` and `payload`. A script gets the exact bytes, and a terminal gets escaped lines."""
    if sys.stdout.isatty():
        lines = payload.decode("utf-8", "surrogateescape").split("\n")
        click.echo(label + "\n".join(map(printable, lines)))
    else:
        click.echo(label, nl=False)
        click.echo(payload)


def columns(rows: Sequence[Sequence[str]]) -> str:
    """Return `rows` in Serf's format: each column except the last is padded to its widest cell."""
    cells = [[field(cell) for cell in row] for row in rows]
    widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
    lines = (COLUMN_GAP.join(map(str.ljust, row, widths)).rstrip() for row in cells)
    return "\n".join(lines)


def wants_table() -> bool:
    """Return whether the output is a terminal and the `pretty` extra is installed."""
    if not sys.stdout.isatty():
        return False
    from importlib.util import find_spec

    return find_spec("rich") is not None


def show_table(titles: Sequence[str], rows: Sequence[Sequence[str]], *, status: int) -> None:
    """Print a coloured table. `status` is the index of the column with the member status."""
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    console = Console(color_system=None if os.environ.get("NO_COLOR") else "auto", highlight=False)
    table = Table(box=None, pad_edge=False, padding=(0, 2, 0, 0), header_style="bold")
    for title in titles:
        table.add_column(title, overflow="fold")
    for row in rows:
        cells = [Text(printable(cell)) for cell in row]
        cells[status].stylize(_STATUS_STYLES.get(row[status], ""))
        table.add_row(*cells)
    console.print(table)


def show_json(value: Mapping[str, object]) -> None:
    """Print `value` as Serf prints JSON: indented by two, with ``<>&`` and invisible characters escaped."""
    import json

    text = json.dumps(value, indent=2, ensure_ascii=False)
    click.echo("".join(char if char == "\n" or _is_plain(char) else _json_escape(char) for char in text))


def _is_plain(char: str) -> bool:
    return char.isprintable() and char not in "<>&"


def _json_escape(char: str) -> str:
    """Escape a character. As in Go, a byte that is not valid UTF-8 becomes the replacement character."""
    if "\ud800" <= char <= "\udfff":
        return "\ufffd"
    return "".join(f"\\u{unit}" for unit in char.encode("utf-16-be").hex(" ", 2).split())
