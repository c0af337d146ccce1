"""The command ``gossip`` and its sub-commands.

They are imported when they are called: `gossip members` must not pay for importing an agent.
"""

from importlib import import_module

import click

from gossip.cli.commands.version import show_version
from gossip.cli.go_flags import SerfGroup
from gossip.cli.program import MISUSED, version_option

COMMANDS = {
    "agent": "gossip.cli.commands.agent",
    "completion": "gossip.cli.commands.completion",
    "deploy": "gossip.cli.commands.deploy",
    "doctor": "gossip.cli.commands.doctor",
    "drain": "gossip.cli.commands.deploy",
    "event": "gossip.cli.commands.event",
    "explain": "gossip.cli.commands.explain",
    "force-leave": "gossip.cli.commands.force_leave",
    "info": "gossip.cli.commands.info",
    "join": "gossip.cli.commands.join",
    "keygen": "gossip.cli.commands.keygen",
    "keys": "gossip.cli.commands.keys",
    "leave": "gossip.cli.commands.leave",
    "members": "gossip.cli.commands.members",
    "monitor": "gossip.cli.commands.monitor",
    "query": "gossip.cli.commands.query",
    "reachability": "gossip.cli.commands.reachability",
    "record": "gossip.cli.commands.record",
    "rtt": "gossip.cli.commands.rtt",
    "sim": "gossip.cli.commands.sim",
    "tags": "gossip.cli.commands.tags",
    "top": "gossip.cli.commands.top",
    "undrain": "gossip.cli.commands.deploy",
    "version": "gossip.cli.commands.version",
}
"""The module of each sub-command; the function in it has the command's name."""


class LazyGroup(SerfGroup):
    """The top-level command; imports each sub-command when it is needed."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the names of the sub-commands."""
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import and return a sub-command, None if it does not exist."""
        if cmd_name not in COMMANDS:
            return None
        command = getattr(import_module(COMMANDS[cmd_name]), cmd_name.replace("-", "_"))
        assert isinstance(command, click.Command)
        return command


@click.group(
    cls=LazyGroup, invoke_without_command=True, context_settings={"help_option_names": ["-h", "--help"]}
)
@version_option(show_version)
@click.pass_context
def cli(ctx: click.Context) -> None:
    """Run and ask membership agents that speak Serf's protocols.

    Flags may be written as Serf writes them, with one dash.
    """
    if ctx.invoked_subcommand is None:
        click.echo(ctx.get_help(), err=True)
        ctx.exit(MISUSED)
