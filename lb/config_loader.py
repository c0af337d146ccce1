"""Loads and validates the load balancer's settings.

The sources are the TOML table ``[lb]``, environment variables and flags. A later source overrides an earlier
one.
"""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec

from gossip.agent.config.cross_checks import FOREIGN_VARIABLE, config_warnings
from gossip.agent.config.settings import AgentConfig
from gossip.agent.config.sources import explained_config
from gossip.drain.protocol import ANSWERS_USE, TAG
from gossip.errors import ConfigError
from gossip.safe_read import read_text
from gossip.settings.merge import Merged, merge, replacement_warnings
from gossip.settings.setting import Implied
from gossip.settings.source import Source, environment_source, flag_source, foreign_variables, toml_source
from lb.config import MAX_SOCKET_PATH, LbConfig
from lb.haproxy.process.validate import FILE_PLACEHOLDER
from lb.haproxy.render.renderer import Frontend, check_backends
from lb.haproxy.render.routes import ALL, backends_of

ENVIRONMENT_PREFIX = "GOSSIP_LB_"
TABLE = "lb"
DEFAULT_TAGS = {"role": "lb", TAG: ANSWERS_USE}
_RENDER_ONLY = ("admin_socket", "state_file", "stats_auth", "routes", "backend", "https", "trusted_proxies")


def load_lb_config(
    overrides: Mapping[str, object] = {},
    config_file: Path | None = None,
    environ: Mapping[str, str] | None = None,
) -> LbConfig:
    """Read all sources, merge them and validate the result.

    `overrides` holds the flags, keyed by the field names of `LbConfig`. None and () mean "not given".

    Raises:
        ConfigError: a setting is invalid. The message names the source, key, value and expected form.
    """
    return explained_lb_config(overrides, config_file, environ).config


def explained_agent_config(
    overrides: Mapping[str, object] = {},
    config_files: Sequence[Path] = (),
    environ: Mapping[str, str] | None = None,
) -> Merged[AgentConfig]:
    """Return the settings of the load balancer's embedded agent, with its default tags added.

    Raises:
        ConfigError: as for `gossip.agent.config.sources.load_config`.
    """
    config, origins = explained_config(overrides, config_files, environ)
    return Merged(msgspec.structs.replace(config, tags=DEFAULT_TAGS | config.tags), origins)


def explained_lb_config(
    overrides: Mapping[str, object] = {},
    config_file: Path | None = None,
    environ: Mapping[str, str] | None = None,
) -> Merged[LbConfig]:
    """Return the same settings as `load_lb_config`, together with the source of each value."""
    merged = _with_routed_backends(_merged(overrides, config_file, environ))
    _check(merged.config)
    return merged


def load_haproxy_access(
    overrides: Mapping[str, object],
    config_file: Path | None = None,
    environ: Mapping[str, str] | None = None,
) -> LbConfig:
    """Load the settings for a command that needs only HAProxy's paths, sockets and executable.

    The settings that determine the content of haproxy.cfg are not validated, because they may be consistent
    only together with the flags of ``gossip-lb run``.

    Raises:
        ConfigError: as for `load_lb_config`.
    """
    config = _merged(overrides, config_file, environ).config
    _check_haproxy_access(config)
    return config


def lb_warnings(
    overrides: Mapping[str, object], config: AgentConfig, environ: Mapping[str, str] | None = None
) -> list[str]:
    """Return warnings about the agent's `config` and about unknown environment variables."""
    environ = os.environ if environ is None else environ
    unknown = foreign_variables(LbConfig, environ, ENVIRONMENT_PREFIX)
    return [*config_warnings(overrides, config, environ), *map(FOREIGN_VARIABLE.format, unknown)]


def conflict_warnings(
    overrides: Mapping[str, object], config_file: Path | None, environ: Mapping[str, str] | None = None
) -> list[str]:
    """Return a warning for each part of the settings that is ignored because another setting replaces it.

    Raises:
        ConfigError: as for `load_lb_config`.
    """
    sources = _sources(overrides, config_file, environ)
    config, origins = merge(LbConfig, sources)
    warnings = list(replacement_warnings(LbConfig, sources))
    if config.listen and config.haproxy.frontends != (Frontend(),):
        binds = ", ".join(bind.partition(" ")[0] for each in config.haproxy.frontends for bind in each.binds)
        warnings.append(
            f"{origins['listen'][-1]} replaces [[lb.haproxy.frontends]] in {config_file}, so these frontends "
            f"({binds}) are ignored: remove the listen setting to use them"
        )
    return warnings


def _sources(
    overrides: Mapping[str, object], config_file: Path | None, environ: Mapping[str, str] | None
) -> list[Source]:
    environ = os.environ if environ is None else environ
    files = [] if config_file is None else [_read_file(config_file)]
    environment = environment_source(LbConfig, environ, ENVIRONMENT_PREFIX)
    return [*files, environment, flag_source(LbConfig, overrides)]


def _merged(
    overrides: Mapping[str, object], config_file: Path | None, environ: Mapping[str, str] | None
) -> Merged[LbConfig]:
    return merge(LbConfig, _sources(overrides, config_file, environ))


def _with_routed_backends(merged: Merged[LbConfig]) -> Merged[LbConfig]:
    """Derive `backends` from the routes, unless the user has set `backends`."""
    config, origins = merged
    if not config.routes or "backends" in origins:
        return merged
    config = msgspec.structs.replace(config, backends=Implied(backends_of(config.routes)))
    return Merged(config, {**origins, "backends": origins["routes"]})


def _read_file(path: Path) -> Source:
    source = toml_source(LbConfig, path, read_text(path, "configuration"), TABLE)
    haproxy = source.values.get("haproxy")
    for key in _RENDER_ONLY:
        if isinstance(haproxy, dict) and key in haproxy:
            raise ConfigError(f"{path}: set {key} in [lb], not in [lb.haproxy]")
    return source


def _check(config: LbConfig) -> None:
    """Validate combinations of settings. Building the derived configurations validates the rest."""
    if config.role == "*":
        raise ConfigError(
            "role '*': wildcards are not supported: give the exact value of the role tag, such as 'backend'"
        )
    if not config.target.name:
        raise ConfigError(f"config_path {config.config_path}: this is a directory: give the path of a file")
    _ = config.render, config.plan()
    for name in config.backend:
        if name not in config.backends:
            raise ConfigError(
                f"[lb.backend.NAME]: there is no backend {name!a:.70}: use one of "
                f"{', '.join(config.backends)}, or add the backend to the routes or to backends"
            )
    if config.read_plain_template() is None:
        config.read_template()
    _check_haproxy_access(config)
    for frontend in config.haproxy.frontends if config.routes else ():
        if frontend.backend not in (Frontend().backend, config.routes.get(ALL)):
            raise ConfigError(
                f"frontend {frontend.name} sets backend {frontend.backend!r}, but routes apply to all "
                "frontends: remove the frontend's backend setting"
            )
    frontends = [frontend.name for frontend in config.render.frontends if not frontend.binds]
    if frontends:
        raise ConfigError(f"frontend {frontends[0]} has no binds: add an address to listen on")
    check_backends(config.render, config.backends)


def _check_haproxy_access(config: LbConfig) -> None:
    master = str(config.sockets.master)
    if not Path(master).is_absolute() or len(master) > MAX_SOCKET_PATH:
        raise ConfigError(
            f"master_socket {master!r}: use an absolute path of at most {MAX_SOCKET_PATH} bytes"
        )
    if not any(FILE_PLACEHOLDER in part for part in config.validator.command):
        raise ConfigError(
            f"validate_command {' '.join(config.validate_command)!r}: it needs {FILE_PLACEHOLDER} "
            "as a placeholder for the file to validate"
        )
