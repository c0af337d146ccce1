"""``gossip query``: send a query, and show the acks and responses (docs/protocol 8.4)."""

from collections.abc import Sequence

import click

from gossip.cli.go_flags import PayloadCommand
from gossip.cli.help import documented
from gossip.cli.output import field, format_option, show_json, show_payload
from gossip.cli.rpc_options import agent_options, connected
from gossip.cli.tag_options import parse_tags
from gossip.ipc.query_bodies import SendQuery
from gossip.settings.duration import parse_duration


@documented("gossip query uptime --tag zone=eu --timeout 5s")
@click.command(cls=PayloadCommand)
@click.argument("name")
@click.argument("payload", default="")
@format_option
@click.option("--node", "nodes", metavar="NAME", multiple=True, help="Query only this member. Repeatable.")
@click.option(
    "--tag", metavar="KEY=REGEXP", multiple=True, help="Query only members with this tag. Repeatable."
)
@click.option("--timeout", metavar="DURATION", help="Time to wait.  [default: depends on the cluster size]")
@click.option("--no-ack", is_flag=True, help="Do not request acknowledgements.")
@click.option(
    "--relay-factor",
    type=click.IntRange(0, 255),
    metavar="N",
    default=0,
    show_default=True,
    help="Also relay each response through this many other members.",
)
@agent_options
def query(
    *,
    name: str,
    payload: str,
    output_format: str,
    nodes: Sequence[str],
    tag: Sequence[str],
    timeout: str | None,
    no_ack: bool,
    relay_factor: int,
    rpc_addr: str,
    rpc_auth: str,
) -> None:
    """Send the query NAME, with an optional PAYLOAD, and show the responses until it times out.

    Members respond through their event handlers (see 'gossip agent --event-handler').
    """
    request = SendQuery(
        name,
        payload.encode("utf-8", "surrogateescape"),
        tuple(nodes),
        parse_tags(tag),
        not no_ack,
        relay_factor,
        _nanoseconds(timeout) if timeout else 0,
    )
    is_text = output_format == "text"
    acks: list[str] = []
    responses: dict[str, str] = {}
    with connected(rpc_addr, rpc_auth, doing="sending query") as client:
        records = client.query(request)
        if is_text:
            click.echo(f"Query '{field(name)}' dispatched")
        for record in records:
            if record.type == "ack":
                acks.append(record.origin)
                if is_text:
                    click.echo(f"Ack from '{field(record.origin)}'")
            else:
                responses[record.origin] = record.payload.decode("utf-8", "surrogateescape")
                if is_text:
                    show_payload(
                        f"Response from '{field(record.origin)}': ", record.payload.removesuffix(b"\n")
                    )
    if not is_text:
        show_json({"Acks": acks or None, "Responses": responses})
        return
    if not no_ack:
        click.echo(f"Total Acks: {len(acks)}")
    click.echo(f"Total Responses: {len(responses)}")


def _nanoseconds(timeout: str) -> int:
    try:
        return int(parse_duration(timeout) * 1e9)
    except ValueError as error:
        raise click.UsageError(f"--timeout: {error}", click.get_current_context()) from None
