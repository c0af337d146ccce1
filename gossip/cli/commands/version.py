"""``gossip version``: show the program and protocol versions (docs/protocol 8.4)."""

import click

from gossip.cli.go_flags import SerfCommand
from gossip.cli.help import documented
from gossip.version import build

PROTOCOL_VERSION = 5
OLDEST_PROTOCOL_VERSION = 2


@documented("gossip version")
@click.command(cls=SerfCommand)
def version() -> None:
    """Show the program and protocol versions.

    'Understands back to: 2' is about other members: the agent accepts peers that advertise Serf protocol 2 to
    5. The agent itself can advertise only 3 to 5 (--protocol), because protocol 2 has no tags.
    """
    show_version()


def show_version() -> None:
    """Print the program version and the protocol versions, in Serf's format."""
    click.echo(build())
    click.echo(f"Agent Protocol: {PROTOCOL_VERSION} (Understands back to: {OLDEST_PROTOCOL_VERSION})")
