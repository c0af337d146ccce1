"""``gossip keys``: list and change the encryption keys of the whole cluster (docs/protocol 8.4)."""

import sys

import click

from gossip.cli.go_flags import SerfCommand
from gossip.cli.help import documented
from gossip.cli.output import columns
from gossip.cli.rpc_options import agent_options, connected
from gossip.errors import CommandFailedError, ConfigError
from gossip.ipc.client import Client, KeyChangeError
from gossip.ipc.protocol import Command
from gossip.ipc.query_bodies import KeyReport
from gossip.text.escape import one_line
from gossip.text.phrases import listed
from gossip.wire.keyring import decode_key

PROGRESS_TEXTS = {
    Command.INSTALL_KEY: ("Installing key", "installed key"),
    Command.USE_KEY: ("Changing primary key", "changed primary key"),
    Command.REMOVE_KEY: ("Removing key", "removed key"),
}
MISSED_CHANGE = {
    Command.INSTALL_KEY: "They do not get this key. Install it again when they are back, before you use it.",
    Command.USE_KEY: "If they lack this key, they cannot rejoin until you put it into their key files.",
    Command.REMOVE_KEY: "If they encrypt with this key, they cannot rejoin until you put the new key into "
    "their key files.",
}
"""What each change means for an absent member, and what the operator should do."""
MAX_LISTED_MEMBERS = 50
MAX_INPUT_BYTES = 1024


@documented(
    "gossip keys --install - <new.key",
    "gossip keys --use - <new.key",
    "gossip keys --remove - <old.key",
    "gossip keys --list",
    exit_codes={1: "The agent cannot be reached, or a member cannot follow the change or did not respond."},
)
@click.command(cls=SerfCommand)
@click.option("--list", "is_list", is_flag=True, help="List each key and how many members have it.")
@click.option("--install", metavar="KEY", help="Install a key on all members (base64).")
@click.option("--use", metavar="KEY", help="Make all members encrypt with this installed key.")
@click.option(
    "--remove", metavar="KEY", help="Remove a key from all members. The key in use cannot be removed."
)
@agent_options
def keys(
    *,
    is_list: bool,
    install: str | None,
    use: str | None,
    remove: str | None,
    rpc_addr: str,
    rpc_auth: str,
) -> None:
    """List or change the encryption keys of all members.

    To rotate a key, install the new key, use it, and then remove the old key. Give '-' as KEY to read
    the key from standard input, which hides it from other users.

    A member rejects a change that it cannot save. --use and --remove change nothing while they could lock out
    a member, or while a member has failed.
    """
    given = {Command.INSTALL_KEY: install, Command.USE_KEY: use, Command.REMOVE_KEY: remove}
    changes = [(command, key) for command, key in given.items() if key is not None]
    context = click.get_current_context()
    if len(changes) + is_list > 1:
        raise click.UsageError("Only one of -install, -use, -remove, or -list allowed", context)
    if is_list:
        _list_keys(rpc_addr, rpc_auth)
    elif changes:
        command, key = changes[0]
        _change_key(command, _read_key() if key == "-" else key, rpc_addr, rpc_auth)
    else:
        raise click.UsageError("nothing to do: give --list, --install, --use or --remove", context)


def _read_key() -> str:
    """Return the key on standard input."""
    data = sys.stdin.buffer.read(MAX_INPUT_BYTES) if sys.stdin else b""
    text = "".join(data.decode(errors="replace").split())
    try:
        decode_key(text)
    except ValueError:
        raise ConfigError("standard input has no key: expected base64 of 16, 24 or 32 bytes") from None
    return text


def _list_keys(rpc_addr: str, rpc_auth: str) -> None:
    with connected(rpc_addr, rpc_auth, doing="listing keys") as client:
        _warn_about_absent_members(client, "Their keys are not listed.")
        click.echo("==> Asking all members for installed keys...")
        try:
            report, failure = client.change_key(Command.LIST_KEYS), ""
        except KeyChangeError as error:
            report, failure = error.report, str(error)
    _show_messages(report, "failed:" if failure else "note:")
    if failure:
        raise CommandFailedError(f"Failed to gather member keys: {one_line(failure)}")
    click.echo("==> Keys gathered, listing cluster keys...\n")
    rows = [(key, f"[{count}/{report.num_nodes}]") for key, count in sorted((report.keys or {}).items())]
    if rows:
        click.echo(columns(rows))


def _change_key(command: Command, key: str, rpc_addr: str, rpc_auth: str) -> None:
    doing, done = PROGRESS_TEXTS[command]
    with connected(rpc_addr, rpc_auth, doing=doing.lower()) as client:
        _warn_about_absent_members(client, MISSED_CHANGE[command])
        click.echo(f"==> {doing} on all members...")
        try:
            report = client.change_key(command, key)
        except KeyChangeError as error:
            _show_messages(error.report, "failed:")
            raise CommandFailedError(f"Error {doing.lower()}: {one_line(str(error))}") from None
    _show_messages(report, "note:")
    click.echo(f"==> Successfully {done}!")


def _warn_about_absent_members(client: Client, consequence: str) -> None:
    """Name the members that have failed or left. As in Serf, a key query neither reaches nor counts them."""
    absent = [member for member in client.members() if member.status in ("failed", "left")]
    for status in sorted({member.status for member in absent}):
        names = listed(sorted(each.name for each in absent if each.status == status), MAX_LISTED_MEMBERS)
        click.echo(f"Warning: these members have {status}: {one_line(names)}", err=True)
    if absent:
        click.echo(consequence, err=True)


def _show_messages(report: KeyReport, label: str) -> None:
    """Print the members' error messages and warnings."""
    if report.messages:
        click.echo(columns([(label, name, text) for name, text in sorted(report.messages.items())]) + "\n")
