"""``gossip agent``: run an agent. The flags are the agent's settings (docs/protocol 8.1)."""

import os
from collections.abc import Iterable, Mapping
from pathlib import Path

import click

from gossip.cli.agent_help import CLUSTER_OPTIONS, COMMON_AGENT_OPTIONS, OTHER_AGENT_OPTIONS
from gossip.cli.help import documented
from gossip.cli.settings_flags import (
    SettingsCommand,
    config_files_option,
    print_config_option,
    setting_flags,
    variables_without_flag,
)
from gossip.system.linux import require_linux


def _flags() -> Iterable[click.Parameter]:
    from gossip.agent.config.settings import AgentConfig

    return setting_flags(AgentConfig)


def _without_flag() -> Iterable[str]:
    from gossip.agent.config.settings import AgentConfig

    return variables_without_flag(AgentConfig)


def _print_config(flags: Mapping[str, object], config_files: tuple[Path, ...]) -> int:
    from gossip.agent.config.printed import explain_agent
    from gossip.agent.config.sources import explained_config
    from gossip.agent.config.unit_view import adopt_unit_settings
    from gossip.text.escape import one_line

    for note in [] if config_files else adopt_unit_settings(os.environ, "agent"):
        click.echo(f"# {one_line(note)}")
    for line in explain_agent(explained_config(flags, config_files), flags, config_files):
        click.echo(line)
    return 0


@documented(
    "# Join a cluster and advertise the service shop on port 8001",
    "gossip agent --retry-join 10.0.0.1 --service shop=8001",
    "# Advertise labelled Docker containers, with encryption",
    "gossip agent --retry-join 10.0.0.1 --docker --encrypt-file gossip.key",
    exit_codes={
        0: "The agent left the cluster.",
        1: "The agent failed, or stopped without leaving the cluster.",
        3: "The host no longer has the advertised address. Restart the agent.",
    },
    option_groups={**CLUSTER_OPTIONS, **OTHER_AGENT_OPTIONS},
    common_options=COMMON_AGENT_OPTIONS,
)
@click.command(cls=SettingsCommand, settings=_flags, without_flag=_without_flag)
@config_files_option
@print_config_option
@click.option("--wait-for-port", type=float, hidden=True)  # these are for the parent process of `gossip run`
@click.option("--wait-for-address", is_flag=True, hidden=True)
@click.option("--wait-for-accept", is_flag=True, hidden=True)
def agent(
    *,
    config_files: tuple[Path, ...],
    print_config: bool,
    wait_for_port: float | None,
    wait_for_address: bool,
    wait_for_accept: bool,
    **flags: object,
) -> int:
    """Run the agent until SIGINT, SIGTERM or 'gossip leave' stops it.

    A setting can also be an environment variable or a key in a configuration file: --retry-join is
    GOSSIP_RETRY_JOIN and retry_join. Flags override variables, and variables override files.
    """
    if print_config:
        return _print_config(flags, config_files)
    require_linux()
    from gossip.agent.process_tuning import import_trio, postpone_collections

    postpone_collections()
    import_trio()
    from gossip.agent.service import main

    if wait_for_port is None:
        return main(flags, config_files)
    from gossip.agent.supervised.start import JoinConditions, run_supervised

    conditions = JoinConditions(wait_for_port, wait_for_address, wait_for_accept)
    return run_supervised(flags, config_files, conditions)
