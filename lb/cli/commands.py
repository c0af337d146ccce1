"""``gossip-lb status`` and its siblings: each asks the running balancer, prints the answer, returns a code.

Exit codes: 0 done; 1 the balancer does not answer; 2 wrong usage; 3 held or degraded; 4 broken.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any
from urllib.parse import quote

import click

from gossip.cli.output import format_option, show_json
from gossip.cli.program import DONE
from gossip.cli.settings_flags import SettingsCommand, setting_flags

HELD, BROKEN = 3, 4
_CODES = {"held": HELD, "broken": BROKEN}

_lb_file = click.option(
    "--lb-config", "lb_config_file", type=click.Path(path_type=Path), help="TOML file with a table [lb]."
)


def _socket_flags() -> Iterable[click.Parameter]:
    """Return the one setting that leads to the socket; the file and the environment may have others."""
    from lb.config import LbConfig

    return setting_flags(LbConfig, leave_out=set(LbConfig.__struct_fields__) - {"config_path"})


@click.command(cls=SettingsCommand, settings=_socket_flags)
@format_option
@_lb_file
def status(output_format: str, lb_config_file: Path | None, **flags: object) -> int:
    """Show each server as gossip and as HAProxy see it, and what the balancer does.

    Exit codes: 0 all is well, 1 no answer, 3 held or degraded, as when a backend has no server that answers,
    4 HAProxy does not run what was decided.
    """
    from lb.cli.format_status import tell

    told = _show("/v1/status", lambda told: tell(told, time.time()), output_format, lb_config_file, flags)
    return _CODES.get(told["verdict"], DONE)


@click.command(cls=SettingsCommand, settings=_socket_flags)
@format_option
@_lb_file
def plan(output_format: str, lb_config_file: Path | None, **flags: object) -> None:
    """Show what the next change of the file would be, and why; nothing is changed."""
    from lb.cli.format_changes import tell_plan

    _show("/v1/plan", tell_plan, output_format, lb_config_file, flags)


@click.command(cls=SettingsCommand, settings=_socket_flags)
@format_option
@_lb_file
def history(output_format: str, lb_config_file: Path | None, **flags: object) -> None:
    """List the changes of the file with their reasons, newest last."""
    from lb.cli.format_changes import tell_history

    _show("/v1/history", tell_history, output_format, lb_config_file, flags)


@click.command(cls=SettingsCommand, settings=_socket_flags)
@click.argument("change", type=click.IntRange(1), metavar="ID")
@click.argument("other", type=click.IntRange(1), metavar="[ID]", required=False)
@format_option
@_lb_file
def diff(
    change: int, other: int | None, output_format: str, lb_config_file: Path | None, **flags: object
) -> None:
    """Show what the change ID did to the file, or how the files of two changes differ."""
    from lb.cli.format_changes import tell_diff

    path = f"/v1/diff/{change}" if other is None else f"/v1/diff/{change}-{other}"
    _show(path, tell_diff, output_format, lb_config_file, flags)


@click.command(cls=SettingsCommand, settings=_socket_flags)
@format_option
@_lb_file
def freeze(output_format: str, lb_config_file: Path | None, **flags: object) -> None:
    """Leave HAProxy and its file as they are, whatever happens to members, until 'release'.

    Servers that leave are still drained. A restart of gossip-lb does not end it.
    """
    from lb.cli.format_outcome import format_freeze

    _show("/v1/freeze", format_freeze, output_format, lb_config_file, flags, "POST")


@click.command(cls=SettingsCommand, settings=_socket_flags)
@format_option
@_lb_file
def release(output_format: str, lb_config_file: Path | None, **flags: object) -> None:
    """End 'freeze' or 'rollback': HAProxy gets the members as they are now."""
    from lb.cli.format_outcome import format_release

    _show("/v1/release", format_release, output_format, lb_config_file, flags, "POST")


@click.command(cls=SettingsCommand, settings=_socket_flags)
@click.argument("change", type=click.IntRange(1), metavar="[ID]", required=False)
@format_option
@_lb_file
def rollback(change: int | None, output_format: str, lb_config_file: Path | None, **flags: object) -> None:
    """Go back to the file of the change ID (default: the last other one), and freeze."""
    from lb.cli.format_outcome import format_rollback

    path = f"/v1/rollback/{change or 'last'}"
    _show(path, format_rollback, output_format, lb_config_file, flags, "POST")


@click.command(cls=SettingsCommand, settings=_socket_flags)
@click.argument("name")
@format_option
@_lb_file
def drain(name: str, output_format: str, lb_config_file: Path | None, **flags: object) -> int:
    """Send no new requests to the server of member NAME, at every balancer, until 'undrain'.

    This outlasts restarts of balancers and of the server. The last server of a backend serves until there is
    another one. The output says what HAProxy does at each balancer. Exit code 3: a balancer does not answer;
    it will be told when it is back.
    """
    return _set_drained("drain", name, output_format, lb_config_file, flags)


@click.command(cls=SettingsCommand, settings=_socket_flags)
@click.argument("name")
@format_option
@_lb_file
def undrain(name: str, output_format: str, lb_config_file: Path | None, **flags: object) -> int:
    """End 'drain' for the server of member NAME, at every balancer, and say whether it gets requests."""
    return _set_drained("undrain", name, output_format, lb_config_file, flags)


def _set_drained(
    verb: str, name: str, output_format: str, lb_config_file: Path | None, flags: dict[str, object]
) -> int:
    from lb.cli.format_outcome import format_drain

    path = f"/v1/{verb}/{quote(os.fsencode(name), safe='')}"
    told = _show(path, format_drain, output_format, lb_config_file, flags, "POST")
    return HELD if told["silent"] else DONE


def _show(
    path: str,
    tell: Callable[[dict[str, Any]], str],
    output_format: str,
    lb_config_file: Path | None,
    flags: dict[str, object],
    method: str = "GET",
) -> dict[str, Any]:
    """Print the balancer's answer, and return it."""
    from lb.cli.api_client import ask

    told: dict[str, Any] = ask(flags, lb_config_file, path, method)
    if output_format == "json":
        show_json(told)
    elif text := tell(told):
        click.echo(text)
    return told


COMMANDS = (status, plan, history, diff, freeze, release, rollback, drain, undrain)
