"""The ``gossip`` command and its table of subcommands.

A subcommand is imported only when it is called, so that `gossip members` does not spend time importing the
agent.
"""

from importlib import import_module

import click

from gossip.cli.commands.version import show_version
from gossip.cli.go_flags import SerfGroup
from gossip.cli.help import CommandTable, documented
from gossip.cli.program import INVALID_USAGE, version_option

COMMAND_TABLE: CommandTable = {
    "Run": {
        "agent": "Run the agent on this host",
        "run": "Run an application together with an agent",
        "join": "Join a cluster",
        "leave": "Leave the cluster and stop the agent",
    },
    "Deploy": {
        "deploy": "Drain this host, run a command, and undrain",
        "cancel": "Cancel the waiting deploys of a service",
        "drain": "Stop traffic to this host",
        "undrain": "Resume traffic to this host",
        "ready": "Check or wait until this host is in rotation",
        "admit": "Check a new container, and put it into rotation",
        "weight": "Show or change this host's share of the traffic",
    },
    "Inspect": {
        "status": "Show the backends' health and this host's part in them",
        "members": "List the cluster members",
        "top": "Watch the cluster live",
        "info": "Show the agent's state and counters",
        "monitor": "Follow the agent's log and events",
    },
    "Troubleshoot": {
        "doctor": "Check for network and configuration problems",
        "explain": "Show why a member was suspected or failed",
        "reachability": "Check that every live member responds",
        "rtt": "Estimate the round-trip time between two members",
        "record": "Save and read an agent's recordings",
    },
    "Manage": {
        "reload": "Apply the agent's changed settings",
        "tags": "Change the agent's tags",
        "force-leave": "Mark a failed member as having left",
        "keygen": "Generate an encryption key",
        "keys": "List or rotate the encryption keys",
        "event": "Send a user event to all members",
        "query": "Send a query and show the responses",
    },
    "Tools": {
        "sim": "Simulate a cluster with faults",
        "completion": "Print a shell completion script",
        "version": "Show the program and protocol versions",
    },
}
_SHARED_MODULES = {"admit": "ready", "cancel": "deploy", "drain": "deploy", "undrain": "deploy"}

COMMANDS = {
    name: f"{__name__}.{_SHARED_MODULES.get(name, name).replace('-', '_')}"
    for name in sorted(name for rows in COMMAND_TABLE.values() for name in rows)
}
"""The module of each subcommand. The module defines a function with the command's name."""


class LazyGroup(SerfGroup):
    """The top-level command, which imports a subcommand only when it is needed."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the names of the subcommands."""
        return list(COMMANDS)

    def load_command(self, name: str) -> click.Command | None:
        """Import and return the subcommand `name`, or return None if it does not exist."""
        if name not in COMMANDS:
            return None
        command = getattr(import_module(COMMANDS[name]), name.replace("-", "_"))
        assert isinstance(command, click.Command)
        return command


@documented(
    "gossip agent --retry-join 10.0.0.1 --service shop=8001",
    "gossip members",
    "gossip deploy -- systemctl restart shop",
    commands=COMMAND_TABLE,
)
@click.group(
    cls=LazyGroup, invoke_without_command=True, context_settings={"help_option_names": ["-h", "--help"]}
)
@version_option(show_version)
@click.pass_context
def cli(ctx: click.Context) -> None:
    """Run and control the agent that advertises this host's services to a cluster.

    The agent speaks Serf's protocols, and flags may be written with one dash as in Serf. Run 'gossip COMMAND
    --help' for the details of a command.
    """
    if ctx.invoked_subcommand is None:
        click.echo(ctx.get_help(), err=True)
        ctx.exit(INVALID_USAGE)
