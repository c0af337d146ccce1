"""Loads and validates the load balancer's settings.

The sources are the table ``[lb]`` of the settings file, environment variables and flags. A later source
overrides an earlier one. Everything in the settings file outside ``[lb]`` configures the embedded agent.
`lb.settings.table_variables` has the variables for the tables below ``[lb]``.
"""

import os
import re
from collections.abc import Container, Iterator, Mapping, Sequence
from itertools import starmap
from pathlib import Path
from typing import NamedTuple

import msgspec

from gossip.agent.config.cross_checks import FOREIGN_VARIABLE, check_config, config_warnings
from gossip.agent.config.image_defaults import IS_IN_IMAGE
from gossip.agent.config.settings import AgentConfig
from gossip.agent.config.sources import explained_config
from gossip.agent.config.systemd_unit import UNIT_PREFIX
from gossip.drain.protocol import TAG, VERSION
from gossip.errors import ConfigError
from gossip.settings.lenient import bare
from gossip.settings.merge import Merged, merge, replacement_warnings
from gossip.settings.setting import Implied, settings_of
from gossip.settings.source import (
    Source,
    environment_source,
    flag_source,
    foreign_variables,
    setting_of_key,
    table_source,
)
from lb.haproxy.process.validate import FILE_PLACEHOLDER
from lb.haproxy.render.render_config import (
    MAX_SOCKET_PATH,
    RENDER_ONLY,
    STRICT_KEYWORD,
    STRICT_REASON,
    Frontend,
    check_backends,
)
from lb.haproxy.render.routes import ALL, backends_of
from lb.settings.config import LbConfig
from lb.settings.locations import ENVIRONMENT_PREFIX, TABLE, find_settings_file, read_settings_file
from lb.settings.stop_timeout import IMAGE_STOP_TIMEOUT
from lb.settings.table_variables import (
    ignored_variables,
    is_backend_variable,
    table_keys,
    with_table_variables,
)

UNIT_MASTER_SOCKET = f"{UNIT_PREFIX}MASTER_SOCKET"
"""The variable in which the systemd unit passes a default for `master_socket`, which a file can override."""
DEFAULT_TAGS = {"role": "lb", TAG: VERSION}
_OBSOLETE = {
    "arrive_calm": "arrive_quiet sets the time between server changes",
    "join_wait": "after a restart, a server stays until HAProxy reports it DOWN",
}


class Settings(NamedTuple):
    """All settings of ``gossip-lb run``. `file` is the settings file, if there is one."""

    agent: AgentConfig
    lb: LbConfig
    file: Path | None = None
    warnings: tuple[str, ...] = ()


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
    lb_config_file: Path | None = None,
) -> Merged[AgentConfig]:
    """Return the settings of the load balancer's embedded agent, with its default tags added.

    Raises:
        ConfigError: as for `gossip.agent.config.sources.load_config`.
    """
    embedded = agent_file_sources(lb_config_file, environ)
    config, origins = explained_config(overrides, config_files, environ, embedded)
    config = msgspec.structs.replace(config, tags=DEFAULT_TAGS | config.tags)
    check_config(config)  # the default tags may not fit
    return Merged(config, origins)


def load_settings(
    overrides: Mapping[str, object],
    lb_overrides: Mapping[str, object],
    config_files: Sequence[Path],
    lb_config_file: Path | None,
    environ: Mapping[str, str],
) -> Settings:
    """Load the settings of the agent and of the load balancer, as a start and a reload do.

    Raises:
        ConfigError: as for `load_lb_config`.
    """
    file = find_settings_file(lb_config_file, environ)
    agent = explained_agent_config(overrides, config_files, environ, file).config
    config = load_lb_config(lb_overrides, file, environ)
    warnings = (*config_warnings(overrides, agent, environ), *conflict_warnings(lb_overrides, file, environ))
    return Settings(agent, config, file, warnings)


def backends_by_service(config: LbConfig) -> tuple[tuple[str, ...], str]:
    """Return the backends that members can join only with a service tag, and a hint on how to set it."""
    _, *others = config.backends
    if config.backend_tag is not None or not others:
        return (), ""
    return tuple(others), (
        f"start the agents of their hosts with --service {others[0]}=PORT, or the tag svc.{others[0]}=PORT"
    )


def agent_file_sources(config_file: Path | None, environ: Mapping[str, str] | None = None) -> list[Source]:
    """Return the embedded agent's settings in the load balancer's settings file.

    Raises:
        ConfigError: the file cannot be read, or has unknown keys.
    """
    path = find_settings_file(config_file, environ)
    return [] if path is None else [_read_file(path)[0]]


def explained_lb_config(
    overrides: Mapping[str, object] = {},
    config_file: Path | None = None,
    environ: Mapping[str, str] | None = None,
) -> Merged[LbConfig]:
    """Return the same settings as `load_lb_config`, together with the source of each value."""
    sources, _ = _read_sources(overrides, config_file, os.environ if environ is None else environ)
    merged = _with_implied_backends(merge(LbConfig, sources))
    if "https" in merged.origins and not merged.config.https_listen:
        raise ConfigError(
            f"{merged.origins['https'][-1]}: certificates is missing: name a directory, such as "
            '"/etc/letsencrypt/live", or set acme_email in [lb]'
        )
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
    environ = os.environ if environ is None else environ
    general = {name: value for name, value in environ.items() if not is_backend_variable(name)}
    config = merge(LbConfig, _read_sources(overrides, config_file, general)[0]).config
    _check_haproxy_access(config)
    return config


def conflict_warnings(
    overrides: Mapping[str, object], config_file: Path | None, environ: Mapping[str, str] | None = None
) -> list[str]:
    """Return a warning for each part of the settings that is unknown, or that another setting replaces.

    Raises:
        ConfigError: as for `load_lb_config`.
    """
    environ = os.environ if environ is None else environ
    sources, warnings = _read_sources(overrides, config_file, environ)
    config, origins = merge(LbConfig, sources)
    warnings += replacement_warnings(LbConfig, sources)
    if config.listen and config.haproxy.is_set("frontends"):
        path = find_settings_file(config_file, environ)
        binds = ", ".join(bind.partition(" ")[0] for each in config.haproxy.frontends for bind in each.binds)
        warnings.append(
            f"{origins['listen'][-1]} replaces [[lb.haproxy.frontends]] in {path}, so these frontends "
            f"({binds}) are ignored: remove the listen setting to use them"
        )
    for target in backends_of(config.routes):
        if config.routes.get(target, target) != target:
            warnings.append(f"a route leads to a backend named {target}: to redirect, write https://{target}")
    unused = (*_unused_settings(config, origins), *_unused_backend_settings(config))
    return [*warnings, *(f"{setting} has no effect{reason}" for setting, reason in unused)]


def _unused_settings(config: LbConfig, given: Container[str]) -> Iterator[tuple[str, str]]:
    """Yield each setting that the other settings make ineffective, with the rest of a sentence about it."""
    haproxy, defaults = config.haproxy, LbConfig()
    yield from (
        (key, f": {reason}")
        for key, reason in _OBSOLETE.items()
        if getattr(config, key) != getattr(defaults, key)
    )
    if config.trusted_proxies and not config.https_listen:
        yield "trusted_proxies", " without [lb.https], except on txn.client_ip: forwarded headers are kept"
    if not config.acme_email:
        acme_keys = (key for key in settings_of(LbConfig) if key.startswith("acme_"))
        yield from ((key, " without acme_email") for key in acme_keys if key in given)
    if config.stop_haproxy_on_exit and not config.start_haproxy:
        yield "stop_haproxy_on_exit", " without start_haproxy"
    if config.min_servers is not None and config.min_backends not in (
        defaults.min_backends,
        config.min_servers,
    ):
        yield "min_backends", ": min_servers replaces it"
    for key in ("health_check", "stats_bind"):
        if key in given and haproxy.is_set(key):
            yield f"{key} in [lb.haproxy]", f": {key} in [lb] replaces it"
    if config.stats_auth and config.stats_bind == "":
        yield "stats_auth", ": stats_bind turns the stats page off"
    if any(line.split()[0] == STRICT_KEYWORD for line in haproxy.global_lines):
        yield f"{STRICT_KEYWORD} in global_lines", f", and is left out: {STRICT_REASON}"


def _unused_backend_settings(config: LbConfig) -> Iterator[tuple[str, str]]:
    general = msgspec.structs.replace(
        config.haproxy,
        health_check=config.health_check or config.haproxy.health_check,
        backend=config.backend,
    )
    for name, table in config.backend.items():
        for key in ("health_check_host", "health_check_https"):
            if getattr(table, key) and not general.settings_of(name).health_check:
                yield f"{key} in [lb.backend.{name}]", " without health_check"


def _read_sources(
    overrides: Mapping[str, object], config_file: Path | None, environ: Mapping[str, str]
) -> tuple[list[Source], list[str]]:
    """Return the sources, lowest priority first, and a warning for each variable that sets nothing."""
    path = find_settings_file(config_file, environ)
    image = Source(
        {"stop_timeout": IMAGE_STOP_TIMEOUT} if IS_IN_IMAGE else {}, lambda _: "the image's default"
    )
    unit = Source({"master_socket": environ.get(UNIT_MASTER_SOCKET, "")}, lambda _: "the systemd unit")
    file = Source({}, str) if path is None else _read_file(path)[1]
    flags = flag_source(LbConfig, overrides)
    backends = _backend_names(file, environ, flags)
    ignored = ignored_variables(environ, backends)
    usable = {name: value for name, value in environ.items() if name not in ignored}
    keys = table_keys(backends)
    in_tables = [key.item for key in keys]
    environment = environment_source(LbConfig, usable, ENVIRONMENT_PREFIX, extra=in_tables)
    file = with_table_variables(file, environment, keys)
    unknown = foreign_variables(LbConfig, usable, ENVIRONMENT_PREFIX, extra=in_tables)
    warnings = [*starmap(_unknown_variable_warning, unknown.items()), *ignored.values()]
    for name, warning in zip((*unknown, *ignored), warnings, strict=True):
        if re.search("(?i)basic_?auth", f"{name} {unknown.get(name)}") and environ.get(name) != "":
            raise ConfigError(f"{warning} (a password needs {ENVIRONMENT_PREFIX}BACKEND_NAME_BASIC_AUTH)")
    return [image, unit, file, _only(environment, settings_of(LbConfig)), flags], warnings


def _unknown_variable_warning(name: str, intended: str) -> str:
    suggestion = f": did you mean {intended}?" if intended else ""
    return FOREIGN_VARIABLE.format(name) + suggestion


def _backend_names(file: Source, environ: Mapping[str, str], flags: Source) -> tuple[str, ...]:
    """Return the backends that a variable may name. Only the settings that name backends are validated."""
    naming = ("backends", "routes")
    variables = {
        each for name in naming for each in settings_of(LbConfig)[name].variables(ENVIRONMENT_PREFIX)
    }
    given = {name: value for name, value in environ.items() if bare(name) in variables}
    sources = (file, environment_source(LbConfig, given, ENVIRONMENT_PREFIX), flags)
    merged = merge(LbConfig, [_only(source, naming) for source in sources])
    tables = file.values.get("backend")
    with_table = tables if isinstance(tables, dict) else ()
    return tuple(dict.fromkeys((*_with_implied_backends(merged).config.backends, *with_table)))


def _only(source: Source, names: Container[str]) -> Source:
    return source._replace(values={name: value for name, value in source.values.items() if name in names})


def _with_implied_backends(merged: Merged[LbConfig]) -> Merged[LbConfig]:
    """Derive `backends` from the routes and the TCP services, unless the user has set `backends`."""
    config, origins = merged
    services = sorted(name for name, table in config.backend.items() if table.is_tcp)
    if "backends" in origins or not (config.routes or services):
        return merged
    backends = dict.fromkeys((*(backends_of(config.routes) or config.backends), *services))
    config = msgspec.structs.replace(config, backends=Implied(backends))
    return Merged(config, {**origins, "backends": origins["routes" if config.routes else "backend"]})


def _read_file(path: Path) -> tuple[Source, Source]:
    """Return the embedded agent's settings and the load balancer's settings in the file at `path`."""
    content, table = read_settings_file(path)
    if _has_misplaced_password(content, table):  # other errors could print it
        raise ConfigError(f"{path}: move basic_auth and basic_auth_paths to the table [lb.backend.NAME]")
    # --print-config prints the agent's unused setting `role` with an empty value.
    for key, value in content.items():
        if value != "" and setting_of_key(LbConfig, key, value):
            advice = f"write [lb.{key}]" if isinstance(value, dict) else "move it below [lb]"
            raise ConfigError(f"{path}: {key} is a setting of the load balancer: {advice}")
    for key, value in table.items():
        if setting_of_key(AgentConfig, key, value) and not setting_of_key(LbConfig, key, value):
            raise ConfigError(f"{path}: {key} is a setting of the agent: move it to the top of the file")
    source = table_source(LbConfig, path, table, TABLE)
    haproxy = source.values.get("haproxy")
    for key in RENDER_ONLY:
        if isinstance(haproxy, dict) and key in haproxy and key != "written_keys":
            raise ConfigError(f"{path}: set {key} in [lb], not in [lb.haproxy]")
    return table_source(AgentConfig, path, content), source


def _has_misplaced_password(content: Mapping[str, object], table: Mapping[str, object]) -> bool:
    """Search the agent's `content` and the `table` ``[lb]``. A tag or a service may have any name."""
    entries = [[*value.values()] for value in content.values() if isinstance(value, dict)]
    outside_backends = {key: value for key, value in table.items() if key != "backend"}
    return _has_password_key(entries) or _has_password_key(outside_backends)


def _has_password_key(value: object) -> bool:
    """Return whether a TOML `value` has a key for a backend's password, at any depth."""
    if isinstance(value, dict):
        return "basic_auth" in value or "basic_auth_paths" in value or _has_password_key([*value.values()])
    return isinstance(value, list) and any(map(_has_password_key, value))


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
    _check_tcp_services(config)


def _check_tcp_services(config: LbConfig) -> None:
    render = config.render
    render.check_ports(config.https_listen)
    for name in (*config.routes.values(), *(frontend.backend for frontend in render.frontends)):
        if render.settings_of(name).is_tcp:
            raise ConfigError(
                f"backend {name} gets HTTP requests from a route or a frontend, but tcp_listen makes it a "
                "TCP service: use two backends"
            )
    need_http = (name for name, key in config.template_settings.items() if key.needs_http)
    for key in ("listen", "https_listen", *need_http):
        if getattr(config, key) and not config.http_backends:
            raise ConfigError(
                f"{key.replace('https_listen', '[lb.https]')} needs an HTTP backend, but all backends are "
                "TCP services: add a backend to backends"
            )


def _check_haproxy_access(config: LbConfig) -> None:
    master = str(config.sockets.master)
    if not Path(master).is_absolute() or len(master) > MAX_SOCKET_PATH:
        raise ConfigError(
            f"master_socket {master!r}: use an absolute path of at most {MAX_SOCKET_PATH} bytes"
        )
    if config.validate_command and not any(FILE_PLACEHOLDER in part for part in config.validate_command):
        raise ConfigError(
            f"validate_command {' '.join(config.validate_command)!r}: it needs {FILE_PLACEHOLDER} "
            "as a placeholder for the file to validate"
        )
