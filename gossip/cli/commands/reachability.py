"""``gossip reachability``: does a query reach all live members, and do the acks return? (docs/protocol 8.4).

All texts are Serf's: scripts look for them.
"""

import time

import click

from gossip.cli.go_flags import SerfCommand
from gossip.cli.rpc_options import agent_options, connected
from gossip.escape import printable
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


@click.command(cls=SerfCommand)
@click.option("--verbose", is_flag=True, help="Show each ack as it arrives.")
@agent_options
def reachability(*, verbose: bool, rpc_addr: str, rpc_auth: str) -> int:
    """Send a ping query to all members and compare the acks with the live members."""
    with connected(rpc_addr, rpc_auth, doing="testing reachability") as client:
        members = client.members()
        live = {member.name for member in members if member.status == "alive"}
        click.echo(f"Total members: {len(members)}, live members: {len(live)}")
        click.echo("Starting reachability test...")
        last = start = time.monotonic()
        heard: set[str] = set()
        acks = 0
        for record in client.query(SendQuery("_serf_ping")):
            if record.type != "ack":
                continue
            if verbose:
                click.echo(f"\tAck from '{printable(record.origin)}'")
            if record.origin in heard:
                click.echo(f"Duplicate response from '{printable(record.origin)}'")
            heard.add(record.origin)
            acks += 1
            last = time.monotonic()
    if verbose:
        total = time.monotonic() - start
        click.echo(f"Query time: {total:.2f} sec, time to last response: {last - start:.2f} sec")
    return _judge(live, heard, acks)


def _judge(live: set[str], heard: set[str], acks: int) -> int:
    """Print what the number of acks and the members `heard` from mean; return the exit code."""
    has_duplicates = len(heard) < acks
    if has_duplicates:
        click.echo(DUPLICATE_RESPONSES)
    if acks == len(live):
        click.echo("Successfully contacted all live nodes")
        return int(has_duplicates)
    if acks > len(live):
        click.echo("Received more acks than live nodes! Acks from non-live nodes:")
        names, meaning = heard - live, TOO_MANY_ACKS
    else:
        click.echo("Received less acks than live nodes! Missing acks from:")
        names, meaning = live - heard, TOO_FEW_ACKS
    for name in sorted(names):
        click.echo(f"\t{printable(name)}")
    click.echo(meaning)
    click.echo(TROUBLESHOOTING)
    return 1
