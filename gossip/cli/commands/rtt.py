"""``gossip rtt``: estimate the round-trip time between two members (docs/protocol 5.9, 8.4)."""

import click

from gossip.cli.go_flags import SerfCommand
from gossip.cli.go_syntax import go_syntax
from gossip.cli.help import documented
from gossip.cli.output import field
from gossip.cli.rpc_options import agent_options, connected
from gossip.errors import CommandFailedError
from gossip.ipc.coordinate_bodies import FoundCoordinate


@documented("gossip rtt web-1 web-2")
@click.command(cls=SerfCommand)
@click.argument("node", metavar="NODE1")
@click.argument("other", metavar="[NODE2]", required=False)
@agent_options
def rtt(node: str, other: str | None, rpc_addr: str, rpc_auth: str) -> None:
    """Estimate the round-trip time between two members from their network coordinates.

    NODE2 defaults to the agent that you query.
    """
    with connected(rpc_addr, rpc_auth, doing="getting coordinates") as client:
        nodes = (node, other or client.stats().get("agent", {}).get("name", ""))
        found = [client.coordinate(name) for name in nodes]
    for name, coordinate in zip(nodes, found, strict=True):
        if not coordinate.is_known:
            raise CommandFailedError(f"Could not find a coordinate for node {go_syntax(name)}")
    estimate = _estimate_ms(*found)
    first, second = map(field, nodes)
    click.echo(f"Estimated {first} <-> {second} rtt: {estimate:.3f} ms")


def _estimate_ms(*found: FoundCoordinate) -> float:
    from gossip.serf.coordinate import estimate  # imported late: it loads msgspec
    from gossip.wire.coordinate_codec import Coordinate

    a, b = (Coordinate(each.vec, each.error, each.adjustment, each.height) for each in found)
    if not a.is_possible or not b.is_possible:
        raise CommandFailedError("Error getting coordinates: the agent's coordinates are invalid")
    return estimate(a, b) * 1000.0
