"""Reads the load balancer's settings file, and rejects keys that are in the wrong table.

The table ``[lb]`` configures the load balancer. Everything else configures the embedded agent.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from gossip.agent.config.settings import AgentConfig
from gossip.errors import ConfigError
from gossip.settings.source import Source, setting_of_key, table_source
from lb.haproxy.render.render_config import RENDER_ONLY
from lb.settings.config import REMOVED_SETTINGS, LbConfig
from lb.settings.locations import TABLE, read_settings_file


class FileSources(NamedTuple):
    """The two parts of a settings file."""

    agent: Source
    lb: Source


def read_file_sources(path: Path) -> FileSources:
    """Return the settings in the file at `path`.

    Raises:
        ConfigError: the file cannot be read, or has an unknown or misplaced key.
    """
    agent_keys, lb_keys = read_settings_file(path)
    if _has_misplaced_password(agent_keys, lb_keys):  # checked first, because other errors could print it
        raise ConfigError(f"{path}: move basic_auth and basic_auth_paths to the table [lb.backend.NAME]")
    if removed := [f"{key} {advice}" for key, advice in REMOVED_SETTINGS.items() if key in lb_keys]:
        raise ConfigError(f"{path}: {'; '.join(removed)}")
    _check_owners(path, agent_keys, lb_keys)
    source = table_source(LbConfig, path, lb_keys, TABLE)
    haproxy = source.values.get("haproxy")
    for key in RENDER_ONLY:
        if isinstance(haproxy, dict) and key in haproxy and key != "written_keys":
            raise ConfigError(f"{path}: set {key} in [lb], not in [lb.haproxy]")
    return FileSources(table_source(AgentConfig, path, agent_keys), source)


def _check_owners(path: Path, agent_keys: Mapping[str, object], lb_keys: Mapping[str, object]) -> None:
    """Reject the load balancer's settings outside ``[lb]``, and the agent's settings inside it."""
    for key, value in agent_keys.items():
        # --print-config prints the agent's unused setting `role` with an empty value.
        if value != "" and setting_of_key(LbConfig, key, value):
            advice = f"write [lb.{key}]" if isinstance(value, dict) else "move it below [lb]"
            raise ConfigError(f"{path}: {key} is a setting of the load balancer: {advice}")
    for key, value in lb_keys.items():
        if setting_of_key(AgentConfig, key, value) and not setting_of_key(LbConfig, key, value):
            raise ConfigError(f"{path}: {key} is a setting of the agent: move it to the top of the file")


def _has_misplaced_password(agent_keys: Mapping[str, object], lb_keys: Mapping[str, object]) -> bool:
    """Return whether a backend's password is outside ``[lb.backend]``."""
    # Of the agent's tables, only the values are searched, because a tag or a service may have any name.
    agent_values = [list(table.values()) for table in agent_keys.values() if isinstance(table, dict)]
    outside_backends = {key: value for key, value in lb_keys.items() if key != "backend"}
    return _has_password_key(agent_values) or _has_password_key(outside_backends)


def _has_password_key(value: object) -> bool:
    """Return whether a TOML `value` has a key for a backend's password, at any depth."""
    if isinstance(value, dict):
        return "basic_auth" in value or "basic_auth_paths" in value or _has_password_key([*value.values()])
    return isinstance(value, list) and any(map(_has_password_key, value))
