"""Loads the settings of the load balancer and of its embedded agent.

`explained_lb_config` loads the load balancer's settings in four steps:

1. Read the sources. A later source overrides an earlier one: the defaults of the image and of the systemd
   unit, the settings file (`lb.settings.settings_file`), environment variables, and flags.
2. Merge the sources into one `LbConfig`. This validates each value.
3. Derive `backends` from the routes and the TCP services, unless the user has set it.
4. Check that the settings work together (`lb.settings.checks`).

Some variables contain the name of a backend, such as ``GOSSIP_LB_BACKEND_API_BALANCE``. So step 1 begins by
finding the names of the backends. `lb.settings.table_variables` describes these variables.

In all functions, `overrides` holds the flags by field name, where None and () mean "not given". `environ`
defaults to the process's environment. An invalid setting raises a `ConfigError` that names its source, its
value and the expected form.
"""

import os
from collections.abc import Container, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from gossip.agent.config.cross_checks import check_config, config_warnings
from gossip.agent.config.image_defaults import IS_IN_IMAGE
from gossip.agent.config.settings import AgentConfig
from gossip.agent.config.sources import explained_config
from gossip.agent.config.systemd_unit import UNIT_PREFIX
from gossip.drain.protocol import TAG, VERSION
from gossip.errors import ConfigError
from gossip.settings.lenient import bare
from gossip.settings.merge import Merged, merge, replacement_warnings
from gossip.settings.setting import Implied, settings_of
from gossip.settings.source import Source, environment_source, flag_source
from lb.haproxy.render.routes import backends_of
from lb.settings.checks import check_haproxy_access, check_lb_config
from lb.settings.config import LbConfig
from lb.settings.ineffective import ineffective_settings
from lb.settings.locations import ENVIRONMENT_PREFIX, find_settings_file
from lb.settings.settings_file import read_file_sources
from lb.settings.stop_timeout import IMAGE_STOP_TIMEOUT
from lb.settings.table_variables import (
    is_backend_variable,
    read_variables,
    table_keys,
    unused_variables,
    with_table_variables,
)

UNIT_MASTER_SOCKET = f"{UNIT_PREFIX}MASTER_SOCKET"
"""The variable in which the systemd unit passes a default for `master_socket`, which a file can override."""
DEFAULT_TAGS = {"role": "lb", TAG: VERSION}
_SETTINGS_THAT_NAME_BACKENDS = ("backends", "routes")


class Settings(NamedTuple):
    """All settings of ``gossip-lb run``. `file` is the settings file, if there is one."""

    agent: AgentConfig
    lb: LbConfig
    file: Path | None = None
    warnings: tuple[str, ...] = ()


class _Sources(NamedTuple):
    """The sources of the load balancer's settings, and the backends that they name."""

    ordered: list[Source]  # lowest priority first
    backends: tuple[str, ...]


def load_settings(
    overrides: Mapping[str, object],
    lb_overrides: Mapping[str, object],
    config_files: Sequence[Path],
    lb_config_file: Path | None,
    environ: Mapping[str, str],
) -> Settings:
    """Load the settings of the agent and of the load balancer, as a start and a reload do."""
    file = find_settings_file(lb_config_file, environ)
    agent = explained_agent_config(overrides, config_files, environ, file).config
    config = load_lb_config(lb_overrides, file, environ)
    warnings = (*config_warnings(overrides, agent, environ), *conflict_warnings(lb_overrides, file, environ))
    return Settings(agent, config, file, warnings)


def load_lb_config(
    overrides: Mapping[str, object] = {},
    config_file: Path | None = None,
    environ: Mapping[str, str] = os.environ,
) -> LbConfig:
    """Return the load balancer's validated settings."""
    return explained_lb_config(overrides, config_file, environ).config


def explained_lb_config(
    overrides: Mapping[str, object] = {},
    config_file: Path | None = None,
    environ: Mapping[str, str] = os.environ,
) -> Merged[LbConfig]:
    """Return the load balancer's validated settings, with the source of each value."""
    sources = _read_sources(overrides, config_file, environ)
    merged = _with_implied_backends(merge(LbConfig, sources.ordered))
    if "https" in merged.origins and not merged.config.https_listen:
        raise ConfigError(
            f"{merged.origins['https'][-1]}: certificates is missing: name a directory, such as "
            '"/etc/letsencrypt/live", or set acme_email in [lb]'
        )
    check_lb_config(merged.config)
    return merged


def load_haproxy_access(
    overrides: Mapping[str, object],
    config_file: Path | None = None,
    environ: Mapping[str, str] = os.environ,
) -> LbConfig:
    """Load the settings for a command that needs only HAProxy's paths, sockets and executable.

    The settings that determine the content of haproxy.cfg are not validated, because they may be consistent
    only together with the flags of ``gossip-lb run``.
    """
    without_backends = {name: value for name, value in environ.items() if not is_backend_variable(name)}
    sources = _read_sources(overrides, config_file, without_backends)
    config = merge(LbConfig, sources.ordered).config
    check_haproxy_access(config)
    return config


def conflict_warnings(
    overrides: Mapping[str, object], config_file: Path | None, environ: Mapping[str, str] = os.environ
) -> list[str]:
    """Return a warning for each variable and each setting of the load balancer that has no effect."""
    sources = _read_sources(overrides, config_file, environ)
    merged = merge(LbConfig, sources.ordered)
    return [
        *unused_variables(environ, sources.backends).values(),
        *replacement_warnings(LbConfig, sources.ordered),
        *ineffective_settings(merged, find_settings_file(config_file, environ)),
    ]


def explained_agent_config(
    overrides: Mapping[str, object] = {},
    config_files: Sequence[Path] = (),
    environ: Mapping[str, str] = os.environ,
    lb_config_file: Path | None = None,
) -> Merged[AgentConfig]:
    """Return the settings of the embedded agent, with its default tags and the source of each value."""
    embedded = agent_file_sources(lb_config_file, environ)
    config, origins = explained_config(overrides, config_files, environ, embedded)
    config = replace(config, tags=DEFAULT_TAGS | config.tags)
    check_config(config)  # the default tags may not fit
    return Merged(config, origins)


def agent_file_sources(config_file: Path | None, environ: Mapping[str, str] = os.environ) -> list[Source]:
    """Return the embedded agent's part of the load balancer's settings file, if there is such a file."""
    path = find_settings_file(config_file, environ)
    return [] if path is None else [read_file_sources(path).agent]


def backends_by_service(config: LbConfig) -> tuple[tuple[str, ...], str]:
    """Return the backends that members can join only with a service tag, and a hint on how to set it."""
    _, *others = config.backends
    if config.backend_tag is not None or not others:
        return (), ""
    return tuple(others), (
        f"start the agents of their hosts with --service {others[0]}=PORT, or the tag svc.{others[0]}=PORT"
    )


def _read_sources(
    overrides: Mapping[str, object], config_file: Path | None, environ: Mapping[str, str]
) -> _Sources:
    image_defaults = {"stop_timeout": IMAGE_STOP_TIMEOUT} if IS_IN_IMAGE else {}
    image = Source(image_defaults, where=lambda _: "the image's default")
    unit = Source({"master_socket": environ.get(UNIT_MASTER_SOCKET, "")}, where=lambda _: "the systemd unit")
    path = find_settings_file(config_file, environ)
    file = read_file_sources(path).lb if path else Source({}, where=lambda _: "no file")
    flags = flag_source(LbConfig, overrides)

    backends = _backend_names(file, environ, flags)
    variables = read_variables(environ, backends)
    # A table is validated as a whole, so its variables are written into the file's table before the merge.
    file_with_variables = with_table_variables(file, variables, table_keys(backends))
    other_variables = _only(variables, settings_of(LbConfig))
    return _Sources([image, unit, file_with_variables, other_variables, flags], backends)


def _backend_names(file: Source, environ: Mapping[str, str], flags: Source) -> tuple[str, ...]:
    """Return the backends that `backends` or the routes name, and those that have a table in `file`."""
    variables = environment_source(LbConfig, _variables_that_name_backends(environ), ENVIRONMENT_PREFIX)
    sources = [_only(source, _SETTINGS_THAT_NAME_BACKENDS) for source in (file, variables, flags)]
    named = _with_implied_backends(merge(LbConfig, sources)).config.backends
    tables = file.values.get("backend")  # not validated yet
    return _unique(*named, *tables) if isinstance(tables, dict) else _unique(*named)


def _variables_that_name_backends(environ: Mapping[str, str]) -> dict[str, str]:
    settings = (settings_of(LbConfig)[name] for name in _SETTINGS_THAT_NAME_BACKENDS)
    wanted = {variable for setting in settings for variable in setting.variables(ENVIRONMENT_PREFIX)}
    return {name: value for name, value in environ.items() if bare(name) in wanted}


def _only(source: Source, names: Container[str]) -> Source:
    """Return the part of `source` that sets `names`."""
    return source._replace(values={name: value for name, value in source.values.items() if name in names})


def _with_implied_backends(merged: Merged[LbConfig]) -> Merged[LbConfig]:
    """Derive `backends` from the routes and the TCP services, unless the user has set `backends`."""
    config, origins = merged
    tcp_services = sorted(name for name, table in config.backend.items() if table.is_tcp)
    if "backends" in origins or not (config.routes or tcp_services):
        return merged
    http_backends = backends_of(config.routes) or config.backends
    backends = Implied(_unique(*http_backends, *tcp_services))
    origin = origins["routes"] if config.routes else origins["backend"]
    return Merged(replace(config, backends=backends), {**origins, "backends": origin})


def _unique(*names: str) -> tuple[str, ...]:
    return tuple(dict.fromkeys(names))
