"""Generates the manual pages of both programs from their help."""

import gzip
from collections.abc import Iterator
from pathlib import Path

import click
from click_man.core import generate_man_page

from gossip.cli.commands import cli as gossip
from gossip.cli.help import DocumentedCommand
from lb.cli.program import cli as gossip_lb

PROGRAMS = {"gossip": gossip, "gossip-lb": gossip_lb}
MAX_SUMMARY = 200
"""Characters that are enough for the first sentence of a program's help."""


def write_manuals(program: str, version: str, folder: Path) -> None:
    """Write a page for `program` and one for each of its commands, such as ``gossip-members.1.gz``."""
    folder.mkdir(parents=True)
    for ctx in _contexts(click.Context(PROGRAMS[program], info_name=program)):
        page = generate_man_page(ctx, version=version) + "".join(f"{line}\n" for line in _last_sections(ctx))
        page = page.replace("\n'", "\n\\&'")  # roff treats a line that starts with a quote as a request
        name = ctx.command_path.replace(" ", "-")
        (folder / f"{name}.1.gz").write_bytes(gzip.compress(page.encode(), mtime=0))


def _contexts(ctx: click.Context) -> Iterator[click.Context]:
    """Yield `ctx` and the contexts of all its subcommands, with the attributes that click-man reads."""
    command = ctx.command
    command.short_help = command.get_short_help_str(MAX_SUMMARY)
    if isinstance(command, click.Group):
        for name in command.list_commands(ctx):
            subcommand = command.get_command(ctx, name)
            assert subcommand is not None, f"{ctx.command_path} lists the unknown command {name!r}"
            command.commands[name] = subcommand
            yield from _contexts(click.Context(subcommand, info_name=name, parent=ctx))
    yield ctx


def _last_sections(ctx: click.Context) -> Iterator[str]:
    """Yield the roff lines for the notes, examples and exit codes, which click-man does not know."""
    command = ctx.command
    assert isinstance(command, DocumentedCommand)
    for heading, text in command.notes().items():
        yield from (f".SH {heading.upper()}", _escape(text))
    if command.examples:
        yield from (".SH EXAMPLES", ".nf", *map(_escape, command.example_lines(ctx)), ".fi")
    if command.exit_codes:
        yield ".SH EXIT STATUS"
        for code, meaning in command.exit_codes.items():
            yield from (".TP", f".B {code}", _escape(meaning))


def _escape(text: str) -> str:
    """Return `text` as a roff line whose dashes and quotes can be pasted into a shell."""
    return "\\&" + text.replace("\\", "\\e").replace("-", "\\-").replace("'", "\\(aq")
