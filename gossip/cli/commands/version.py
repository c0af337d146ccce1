"""``gossip version``: this program's version and the protocol it speaks (docs/protocol 8.4)."""

import click

from gossip.cli.go_flags import SerfCommand
from gossip.version import build

PROTOCOL_VERSION = 5
OLDEST_PROTOCOL_VERSION = 2


@click.command(cls=SerfCommand)
def version() -> None:
    """Show the version of this program and of the protocol."""
    show_version()


def show_version() -> None:
    """Print both versions."""
    click.echo(build())
    click.echo(f"Agent Protocol: {PROTOCOL_VERSION} (Understands back to: {OLDEST_PROTOCOL_VERSION})")
