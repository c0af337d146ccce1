"""Validates new settings for a running load balancer, before `lb.daemon.daemon` applies them."""

from typing import NamedTuple

import msgspec

from gossip.errors import ConfigError
from gossip.settings.setting import live_settings
from lb.config import LbConfig
from lb.daemon.base_config import BaseConfig, find_base_config
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.files.origin import read_from_disk
from lb.haproxy.process.inspection import shares_network_namespace
from lb.haproxy.process.port_check import find_unbindable
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.renderer import Renderer
from lb.haproxy.render.template_check import check_template
from lb.policy.plan import PlanConfig
from lb.site.https_files import HttpsFiles
from lb.state_files.directory import SwapError

LIVE_SETTINGS = live_settings(LbConfig)
"""Settings that a reload changes in a running load balancer; all others need a restart."""


class SettingsReload(NamedTuple):
    """New settings that HAProxy has validated, and what has been read from disk for them."""

    source: BaseConfig
    https: HttpsFiles | None
    interim: BaseConfig | None = None  # the new backends with the old routes, if both have changed


def validate_reload(
    running: LbConfig, fresh: LbConfig, file: ConfigFile, files: HttpsFiles | None, plan: PlanConfig
) -> SettingsReload:
    """Return the reload from the `running` settings to `fresh`. `files` and `plan` are those in use.

    Raises:
        ConfigError: the template cannot be read or rendered, or HAProxy rejects the result.
    """
    config = _with_live_settings(running, fresh)
    found = read_from_disk(file)
    source = find_base_config(config, found)
    https = open_https(config, files)
    source = with_certificates(source, https)
    plan_config = source.with_static_entries(plan)
    content = check_template(source.renderer, plan_config, str(config.sockets.admin))
    try:
        file.validate(content)
    except SwapError as error:
        what = "template" if config.template else "settings"
        raise ConfigError(f"cannot use the {what}: {error}") from error
    # HAProxy's validation accepts a port that is in use, and every later update would then fail.
    can_try = found.content is not None and shares_network_namespace(config.sockets.existing_master())
    if can_try and (problem := find_unbindable(found.content, content, source.files.variables)):
        raise ConfigError(problem)
    if config.backends == running.backends or config.routes == running.routes:
        return SettingsReload(source, https)
    # The new backends get their health checks now, although their routes come later.
    tables = source.renderer.config.backend if isinstance(source.renderer, Renderer) else config.backend
    interim = msgspec.structs.replace(config, routes=running.routes, backend=tables)
    return SettingsReload(source, https, find_base_config(interim, found))


def open_https(config: LbConfig, running: HttpsFiles | None) -> HttpsFiles | None:
    """Return the files for ``[lb.https]``, or None without HTTPS. Reuse `running` if possible."""
    if not config.https.certificates:
        return None
    if running is not None and running.settings == config.https:
        return running
    return HttpsFiles(config.https, config.target.parent)


def with_certificates(source: BaseConfig, files: HttpsFiles | None) -> BaseConfig:
    """Return `source` with the current certificates."""
    return source.with_https(None if files is None else files.current)


def _with_live_settings(running: LbConfig, fresh: LbConfig) -> LbConfig:
    """Return `running` with the reloadable settings and the new backends of `fresh`.

    The existing backends and their order stay until a restart. The first backend gets the members that name
    no backend, so a new route must not move those members to another backend while they serve requests.
    """
    live = {key: getattr(fresh, key) for key in LIVE_SETTINGS}
    # A removed TCP service loses its port. It must not become an HTTP backend and get HTTP health checks.
    removed = (name for name, table in running.backend.items() if table.is_tcp and name not in fresh.backends)
    live["backend"] = {**dict.fromkeys(removed, BackendSettings(tcp_listen=())), **fresh.backend}
    backends = dict.fromkeys((*running.backends, *fresh.backends))
    return msgspec.structs.replace(running, **live, backends=type(running.backends)(backends))


def changed_keys(before: LbConfig, after: LbConfig) -> list[str]:
    """Return the settings whose values differ."""
    return [key for key in LbConfig.__struct_fields__ if getattr(before, key) != getattr(after, key)]
