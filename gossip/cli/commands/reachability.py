"""``gossip reachability``: check that every live member acknowledges a query (docs/protocol 8.4).

The output is the same as Serf's, because scripts match it.
"""

import time

import click

from gossip.cli.go_flags import SerfCommand
from gossip.cli.help import documented
from gossip.cli.output import field
from gossip.cli.rpc_options import agent_options, connected
from gossip.ipc.query_bodies import SendQuery

TOO_MANY_ACKS = "This could mean Serf is detecting false-failures due to a misconfiguration or network issue."
TOO_FEW_ACKS = (
    "This could mean Serf gossip packets are being lost due to a misconfiguration or network issue."
)
DUPLICATE_RESPONSES = (
    "Duplicate responses means there is a misconfiguration. Verify that node names are unique."
)
TROUBLESHOOTING = """
Troubleshooting tips:
* Ensure that the bind addr:port is accessible by all other nodes
* If an advertise address is set, ensure it routes to the bind address
* Check that no nodes are behind a NAT
* If nodes are behind firewalls or iptables, check that Serf traffic is permitted (UDP and TCP)
* Verify networking equipment is functional"""


@documented(
    "gossip reachability --verbose",
    exit_codes={
        0: "Every live member responded exactly once.",
        1: "Acks were missing, unexpected or duplicated, or the agent cannot be reached.",
    },
)
@click.command(cls=SerfCommand)
@click.option("--verbose", is_flag=True, help="Show each ack as it arrives.")
@agent_options
def reachability(*, verbose: bool, rpc_addr: str, rpc_auth: str) -> int:
    """Send a query to all members, and check that every live member acknowledges it."""
    with connected(rpc_addr, rpc_auth, doing="testing reachability") as client:
        members = client.members()
        live = {member.name for member in members if member.status == "alive"}
        click.echo(f"Total members: {len(members)}, live members: {len(live)}")
        click.echo("Starting reachability test...")
        last = start = time.monotonic()
        acked: set[str] = set()
        acks = 0
        for record in client.query(SendQuery("_serf_ping")):
            if record.type != "ack":
                continue
            if verbose:
                click.echo(f"\tAck from '{field(record.origin)}'")
            if record.origin in acked:
                click.echo(f"Duplicate response from '{field(record.origin)}'")
            acked.add(record.origin)
            acks += 1
            last = time.monotonic()
    if verbose:
        total = time.monotonic() - start
        click.echo(f"Query time: {total:.2f} sec, time to last response: {last - start:.2f} sec")
    return _report(live, acked, acks)


def _report(live: set[str], acked: set[str], acks: int) -> int:
    """Compare the members that acknowledged with the live members, print the result, and return the code."""
    has_duplicates = len(acked) < acks
    if has_duplicates:
        click.echo(DUPLICATE_RESPONSES)
    if acks == len(live):
        click.echo("Successfully contacted all live nodes")
        return int(has_duplicates)
    if acks > len(live):
        click.echo("Received more acks than live nodes! Acks from non-live nodes:")
        names, meaning = acked - live, TOO_MANY_ACKS
    else:
        click.echo("Received less acks than live nodes! Missing acks from:")
        names, meaning = live - acked, TOO_FEW_ACKS
    for name in sorted(names):
        click.echo(f"\t{field(name)}")
    click.echo(meaning)
    click.echo(TROUBLESHOOTING)
    return 1
