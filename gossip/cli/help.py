"""The layout of ``--help``: commands and options under headings, followed by examples and exit codes.

A command gets its examples and exit codes from the decorator `documented`. A command's one-line summary is in
the command table of its group, so that the group can list its commands without importing them.

A command with many options names its common ones. ``--help`` then shows only those, and ``--help-all`` shows
everything. The other options are not hidden, so manual pages and shell completion still have them.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import TypeVar

import click

CommandTable = Mapping[str, Mapping[str, str]]
"""For each heading, the names of its commands with their summaries."""
OptionGroups = Mapping[str, Sequence[str]]
"""For each heading, the parameter names of its options, most important first."""

UNLISTED = "*"
"""In `OptionGroups`, stands for all options that no group names."""
DEFAULT_OPTION_GROUPS: OptionGroups = {"Options": (UNLISTED,), "Agent connection": ("rpc_addr", "rpc_auth")}
COMMON_EXIT_CODES = {
    0: "Success.",
    1: "The command failed. The reason is on standard error.",
    2: "A flag, an argument or a setting is invalid.",
}

_WANTS_ALL = "gossip.help_all"
"""The key in `click.Context.meta` that is set if ``--help-all`` was given."""

_Command = TypeVar("_Command", bound=click.Command)


def _plain_ranges(help_text: str) -> str:
    return help_text.replace("<=x<=", " to ").replace("x>=", "at least ")


def _show_all(ctx: click.Context, _param: click.Parameter, wanted: bool) -> None:
    if wanted and not ctx.resilient_parsing:
        ctx.meta[_WANTS_ALL] = True
        click.echo(ctx.get_help())
        ctx.exit()


_HELP_ALL = click.Option(
    ["--help-all"],
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_show_all,
    help="Show all flags and settings, and exit.",
)


class DocumentedCommand(click.Command):
    """A command whose help has grouped options, examples and exit codes."""

    examples: Sequence[str] = ()
    exit_codes: Mapping[int, str] | None = None
    option_groups: OptionGroups = DEFAULT_OPTION_GROUPS
    common_options: Sequence[str] = ()

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        """Return the parameters, including ``--help-all`` if ``--help`` shows only some of them."""
        params = super().get_params(ctx)
        return [*params, _HELP_ALL] if self.common_options else params

    def _is_short(self, ctx: click.Context) -> bool:
        return bool(self.common_options) and _WANTS_ALL not in ctx.meta

    def example_lines(self, ctx: click.Context) -> list[str]:
        """Return the examples, with the name of the running program in place of ``{program}``."""
        return [line.replace("{program}", ctx.find_root().info_name or "") for line in self.examples]

    def notes(self) -> Mapping[str, str]:
        """Return further paragraphs to show after the complete list of options, by heading."""
        return {}

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the options under their headings. An option that two groups name goes into the first."""
        options = [param for param in self.get_params(ctx) if isinstance(param, click.Option)]
        rows = {option.name: row for option in options if (row := option.get_help_record(ctx))}
        groups = self.option_groups
        if self._is_short(ctx):
            groups = {"Common options": (*self.common_options, "help_all")}
        listed = {name for names in groups.values() for name in names}
        unlisted = [name for name in rows if name not in listed]
        for heading, names in groups.items():
            expanded = [each for name in names for each in (unlisted if name == UNLISTED else [name])]
            if group := [rows.pop(name) for name in expanded if name in rows]:
                with formatter.section(heading):
                    formatter.write_dl([(flag, _plain_ranges(text)) for flag, text in group], col_max=24)

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the notes, examples and exit codes. Examples are not wrapped, so that they can be pasted."""
        notes = {} if self._is_short(ctx) else self.notes()
        for heading, text in notes.items():
            with formatter.section(heading):
                formatter.write_text(text)
        if self.examples:
            with formatter.section("Examples"):
                formatter.write("".join(f"  {line}\n" for line in self.example_lines(ctx)))
        if self.exit_codes:
            with formatter.section("Exit codes"):
                formatter.write_dl([(str(code), meaning) for code, meaning in self.exit_codes.items()])


class DocumentedGroup(DocumentedCommand, click.Group):
    """A command that lists its subcommands by task."""

    command_table: CommandTable | None = None

    def summaries(self) -> dict[str, str]:
        """Return the summary of each subcommand."""
        return {name: text for rows in (self.command_table or {}).values() for name, text in rows.items()}

    def load_command(self, name: str) -> click.Command | None:
        """Return the subcommand `name`, or None if it does not exist."""
        return self.commands.get(name)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return a subcommand with its summary set, which shell completion and manual pages show."""
        command = self.load_command(cmd_name)
        if command is not None:
            command.short_help = self.summaries().get(cmd_name)
        return command

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the subcommands, and then the options."""
        width = max(map(len, self.summaries()), default=0)
        with formatter.section("Commands"):
            for index, (heading, rows) in enumerate((self.command_table or {}).items()):
                if index:
                    formatter.write_paragraph()
                if heading:
                    formatter.write_text(heading)
                    formatter.indent()
                formatter.write_dl([(name.ljust(width), text) for name, text in rows.items()])
                if heading:
                    formatter.dedent()
        super().format_options(ctx, formatter)


def documented(
    *examples: str,
    exit_codes: Mapping[int, str] | None = None,
    option_groups: OptionGroups = DEFAULT_OPTION_GROUPS,
    common_options: Sequence[str] = (),
    commands: CommandTable | None = None,
) -> Callable[[_Command], _Command]:
    """Return a decorator that completes the help of a command. Put it above ``@click.command``.

    Each of `examples` is one line: a command line, or a comment that starts with ``#``. `exit_codes` extends
    and overrides `COMMON_EXIT_CODES`. `common_options` are the parameter names that ``--help`` shows, if it
    should not show all. `commands` is the command table of a group.
    """

    def decorate(command: _Command) -> _Command:
        assert isinstance(command, DocumentedCommand), f"{command.name} must be a DocumentedCommand"
        command.examples = examples
        command.exit_codes = dict(sorted({**COMMON_EXIT_CODES, **(exit_codes or {})}.items()))
        command.option_groups = option_groups
        command.common_options = common_options
        if isinstance(command, DocumentedGroup):
            command.command_table = commands
        return command

    return decorate
