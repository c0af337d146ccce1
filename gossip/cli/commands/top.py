"""``gossip top``: the cluster, live in a terminal."""

import click

from gossip.cli.go_flags import SerfCommand
from gossip.cli.rpc_options import agent_options, connected


@click.command(cls=SerfCommand)
@agent_options
def top(rpc_addr: str, rpc_auth: str) -> None:
    """Watch the cluster: who is suspected by whom, since when, and whether all views agree.

    Keys: s sorts, / filters, arrows scroll, q quits. Without a terminal it is shown once.
    """
    from gossip.cli.tui.watch import watch

    unsupported = "is Serf's, or an older gossip agent (see 'gossip members --watch')"
    with connected(rpc_addr, rpc_auth, doing="watching the cluster", unsupported=unsupported) as client:
        watch(client.overview)
