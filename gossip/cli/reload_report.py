"""Prints the result of ``gossip reload`` and ``gossip-lb reload``."""

import click

from gossip.cli.output import show_json
from gossip.cli.program import DONE
from gossip.errors import ConfigError
from gossip.ipc.overview_bodies import as_json_object
from gossip.ipc.reload_bodies import ReloadResult
from gossip.text.escape import one_line

PENDING = 3
REJECTED = {2: "The reload was rejected and nothing has changed, or a flag is invalid."}


def report_reload(result: ReloadResult, output_format: str) -> int:
    """Print `result`, and return the exit code.

    Raises:
        ConfigError: the reload was rejected.
    """
    if output_format == "json":
        show_json(as_json_object(result))
    if result.rejected:
        raise ConfigError(f"reload rejected, and nothing has changed: {result.rejected}")
    if output_format != "json":
        click.echo("\n".join(map(one_line, _as_text(result))))
    return PENDING if result.pending else DONE


def _as_text(result: ReloadResult) -> list[str]:
    lines = [f"reloaded; changed settings now in effect: {', '.join(result.changed) or 'none'}"]
    if result.pending:
        lines = [
            f"reloaded; accepted settings: {', '.join(result.changed) or 'none'}",
            f"HAProxy does not run the new configuration yet: {result.pending}",
        ]
    if result.needs_restart:
        lines.append(f"restart to apply: {', '.join(result.needs_restart)}")
    return [*lines, *(f"warning: {warning}" for warning in result.warnings)]
