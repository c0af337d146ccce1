"""``gossip monitor``: follow an agent's log lines and events (docs/protocol 6.4, 8.4)."""

from contextlib import suppress

import click

from gossip.cli.go_flags import SerfCommand
from gossip.cli.go_syntax import go_syntax
from gossip.cli.help import documented
from gossip.cli.rpc_options import agent_options, connected
from gossip.errors import CommandFailedError, GossipError
from gossip.ipc.bodies import LogLine, Record, StreamEvent
from gossip.text.escape import one_line, printable


@documented(
    "gossip monitor --log-level debug",
    exit_codes={0: "Stopped with Ctrl-C.", 1: "The agent cannot be reached, or closed the connection."},
)
@click.command(cls=SerfCommand)
@click.option(
    "--log-level",
    metavar="LEVEL",
    default="info",
    show_default=True,
    help="Lowest level to show: trace, debug, info, warn or err.",
)
@agent_options
def monitor(log_level: str, rpc_addr: str, rpc_auth: str) -> None:
    """Show the agent's recent log lines, then follow its log and events until Ctrl-C."""
    with connected(rpc_addr, rpc_auth, doing="starting monitor") as client:
        subscriptions = [client.stream("*"), client.monitor(log_level)]
        try:
            for pushed in client.records():
                _show(pushed.record)
        except KeyboardInterrupt:
            with suppress(GossipError):  # the connection is about to close
                for subscription in reversed(subscriptions):
                    client.stop(subscription)
            return
        except GossipError as error:
            raise CommandFailedError(f"Error monitoring: {one_line(str(error))}") from None
        raise CommandFailedError(f"Error monitoring: agent at {client.address} closed the connection")


def _show(record: Record) -> None:
    if isinstance(record, LogLine):
        click.echo(printable(record.log))
        return
    assert isinstance(record, StreamEvent)  # no other subscription is open
    click.echo("Event Info:")
    for key, value in sorted(record.fields.items()):
        click.echo(f"\t{printable(key)}: {go_syntax(value)}")
