"""``gossip event``: send a user event to all members (docs/protocol 8.4)."""

import click

from gossip.cli.go_flags import PayloadCommand
from gossip.cli.help import documented
from gossip.cli.output import field
from gossip.cli.rpc_options import agent_options, connected


@documented("gossip event flush-cache products")
@click.command(cls=PayloadCommand)
@click.argument("name")
@click.argument("payload", default="")
@click.option(
    "--coalesce/--no-coalesce",
    default=True,
    show_default=True,
    help="Let members skip all but the newest of several events with this name.",
)
@agent_options
def event(*, name: str, payload: str, coalesce: bool, rpc_addr: str, rpc_auth: str) -> None:
    """Send the user event NAME, with an optional PAYLOAD, to every member."""
    with connected(rpc_addr, rpc_auth, doing="sending event") as client:
        client.send_event(name, payload.encode("utf-8", "surrogateescape"), coalesce=coalesce)
    click.echo(f"Event '{field(name)}' dispatched! Coalescing enabled: {str(coalesce).lower()}")
