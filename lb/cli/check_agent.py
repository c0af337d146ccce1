"""The part of ``gossip-lb check`` that concerns the embedded agent, and a load balancer that is running."""

import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from gossip.agent.config.cross_checks import IncompleteError, config_warnings
from gossip.agent.config.settings import AgentConfig
from gossip.agent.config.unit_view import why_unit_is_unreadable
from gossip.agent.dry_start import why_agent_cannot_start
from gossip.agent.service import warn_about_containers
from gossip.errors import GossipError
from gossip.settings.locations import LB_CONFIG, SETTINGS_DIR, named_file
from gossip.settings.merge import Merged
from gossip.text.host_port import MAX_PORT
from lb.cli.api_client import request_balancer
from lb.settings.config import LbConfig
from lb.settings.loader import explained_agent_config
from lb.settings.locations import DEFAULT_FILE_NAME, RELOAD_PATH
from lb.site.verify import Finding


def check_settings_files(overrides: Mapping[str, object], config_file: Path | None) -> Iterator[Finding]:
    """Yield a failure for each of the service's settings files that applies, but cannot be read."""
    is_service = not overrides.get("config_path")
    names = ["lb.env"] if is_service else []
    has_own_file = config_file is not None or named_file(os.environ, LB_CONFIG) is not None
    if not has_own_file and (is_service or SETTINGS_DIR in os.environ):
        names.append(DEFAULT_FILE_NAME)
    for problem in why_unit_is_unreadable(os.environ, names) if names else ():
        yield Finding("the settings can be read", problem)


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
    yield from (Finding(warning, is_warning=True) for warning in config_warnings({}, agent.config))
    if agent.config.docker:
        warn_about_containers()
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
