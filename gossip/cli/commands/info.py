"""``gossip info``: show an agent's state and counters (docs/protocol 6.5, 8.4)."""

import click

from gossip.cli.go_flags import SerfCommand
from gossip.cli.help import documented
from gossip.cli.output import field, format_option, show_json
from gossip.cli.rpc_options import agent_options, connected


@documented("gossip info --format json")
@click.command(cls=SerfCommand)
@format_option
@agent_options
def info(output_format: str, rpc_addr: str, rpc_auth: str) -> None:
    """Show the agent's state and counters."""
    with connected(rpc_addr, rpc_auth, doing="querying agent") as client:
        stats = client.stats()
    sections = {section: dict(sorted(values.items())) for section, values in sorted(stats.items())}
    if output_format == "json":
        show_json(sections)
        return
    for section, values in sections.items():
        click.echo(f"{field(section)}:")
        for key, value in values.items():
            click.echo(f"\t{field(key)} = {field(value)}")
