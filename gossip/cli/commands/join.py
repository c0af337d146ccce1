"""``gossip join``: make a running agent join a cluster (docs/protocol 8.4)."""

from collections.abc import Sequence

import click

from gossip.cli.go_flags import SerfCommand
from gossip.cli.help import documented
from gossip.cli.rpc_options import agent_options, connected


@documented("gossip join 10.0.0.1 10.0.0.2:7946")
@click.command(cls=SerfCommand)
@click.argument("addresses", metavar="ADDRESS...", nargs=-1)
@click.option("--replay", is_flag=True, help="Replay user events from before the join.")
@agent_options
def join(addresses: Sequence[str], replay: bool, rpc_addr: str, rpc_auth: str) -> None:
    """Make the running agent join a cluster.

    Each ADDRESS is the HOST[:PORT] of a member. The join succeeds if at least one of them responds.
    """
    if not addresses:
        raise click.UsageError("at least one address to join must be given", click.get_current_context())
    with connected(rpc_addr, rpc_auth, doing="joining the cluster") as client:
        contacted = client.join(addresses, replay=replay)
    click.echo(f"Successfully joined cluster by contacting {contacted} nodes.")
