"""The part of ``gossip-lb check`` that concerns the embedded agent, and a load balancer that is running."""

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from gossip.agent.config.cross_checks import IncompleteError
from gossip.agent.config.settings import AgentConfig
from gossip.agent.dry_start import why_agent_cannot_start
from gossip.errors import GossipError
from gossip.host_port import MAX_PORT
from gossip.settings.locations import SETTINGS_DIR, why_directory_is_unreadable
from gossip.settings.merge import Merged
from lb.cli.api_client import request_balancer
from lb.settings.config import LbConfig
from lb.settings.loader import explained_agent_config
from lb.settings.locations import RELOAD_PATH, find_settings_file
from lb.site.verify import Finding


def load_agent(config_file: Path | None) -> Merged[AgentConfig] | IncompleteError:
    """Return the agent's settings, or the error that a flag of ``gossip-lb run`` could still resolve.

    Raises:
        ConfigError: the settings are invalid.
    """
    try:
        return explained_agent_config(lb_config_file=config_file)
    except IncompleteError as error:
        if SETTINGS_DIR in os.environ:  # the service has all of its settings in files and variables
            raise
        return error


def check_agent(
    agent: Merged[AgentConfig] | IncompleteError,
    config: LbConfig,
    config_file: Path | None,
    *,
    is_running: bool,
) -> Iterator[Finding]:
    """Try the agent's addresses. If gossip-lb `is_running`, report whether a reload is enough."""
    if isinstance(agent, IncompleteError):
        yield Finding(f"unless 'gossip-lb run' gets a further flag, {agent}", is_warning=True)
        return
    if find_settings_file(config_file) is None and (unreadable := why_directory_is_unreadable(os.environ)):
        yield Finding("the settings can be read", unreadable)
    preview = None
    with suppress(GossipError):  # the running gossip-lb may be starting, or too old
        preview = is_running and request_balancer({"config_path": config.config_path}, None, RELOAD_PATH)
    own_ports = preview["agent_ports"] if preview else range(MAX_PORT + 1)
    problem = why_agent_cannot_start(agent, own_ports if is_running else None)
    yield Finding("the agent can listen on its addresses", problem)
    if not preview:
        return
    if config_file is not None and str(config_file.resolve()) != preview["file"]:
        return  # a reload would read another file
    if preview["rejected"]:
        yield Finding(f"a reload would be rejected: {preview['rejected']}", is_warning=True)
    elif preview["needs_restart"]:
        yield Finding(f"restart gossip-lb to apply {', '.join(preview['needs_restart'])}", is_warning=True)
    else:
        yield Finding("a reload is enough: no changed setting needs a restart")
