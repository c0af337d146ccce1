"""``gossip force-leave``: mark a failed member as having left (docs/protocol 8.4)."""

import click

from gossip.cli.go_flags import SerfCommand
from gossip.cli.help import documented
from gossip.cli.rpc_options import agent_options, connected
from gossip.text.escape import printable


@documented("gossip force-leave --prune web-3")
@click.command("force-leave", cls=SerfCommand)
@click.argument("node", metavar="NODE")
@click.option("--prune", is_flag=True, help="Also remove the member from the member list.")
@agent_options
def force_leave(node: str, prune: bool, rpc_addr: str, rpc_auth: str) -> None:
    """Mark the failed member NODE as having left the cluster.

    Use this for a host that is gone for good. A member that is still alive rejoins by itself.
    """
    with connected(rpc_addr, rpc_auth, doing="force leaving") as client:
        # An unknown name is only a warning: Serf exits with 0 for it, and scripts may rely on that.
        is_unknown = all(member.name != node for member in client.members())
        client.force_leave(node, prune=prune)
    if is_unknown:
        click.echo(f"Warning: no member is named '{printable(node)}' (see 'gossip members').", err=True)
