"""``gossip leave``: make a running agent leave its cluster and stop (docs/protocol 8.4)."""

import click

from gossip.cli.go_flags import SerfCommand
from gossip.cli.help import documented
from gossip.cli.rpc_options import agent_options, connected


@documented("gossip leave")
@click.command(cls=SerfCommand)
@agent_options
def leave(rpc_addr: str, rpc_auth: str) -> None:
    """Make the agent leave the cluster gracefully and exit."""
    with connected(rpc_addr, rpc_auth, doing="leaving") as client:
        client.leave()
    click.echo("Graceful leave complete")
