"""Finds valid settings that do not do what the operator probably expects, and words the warnings."""

from collections.abc import Container, Iterator
from pathlib import Path

from msgspec.structs import replace

from gossip.settings.merge import Merged
from gossip.settings.setting import settings_of
from lb.haproxy.render.render_config import STRICT_KEYWORD, STRICT_REASON
from lb.haproxy.render.routes import backends_of
from lb.settings.config import LbConfig


def ineffective_settings(merged: Merged[LbConfig], file: Path | None) -> Iterator[str]:
    """Yield a warning for each such setting. `file` is the settings file, if there is one."""
    config, origins = merged
    if config.listen and config.haproxy.is_set("frontends"):
        binds = ", ".join(bind.partition(" ")[0] for each in config.haproxy.frontends for bind in each.binds)
        yield (
            f"{origins['listen'][-1]} replaces [[lb.haproxy.frontends]] in {file}, so these frontends "
            f"({binds}) are ignored: remove the listen setting to use them"
        )
    for target in backends_of(config.routes):
        is_routed_host = config.routes.get(target, target) != target
        if is_routed_host:
            yield f"a route leads to a backend named {target}: to redirect, write https://{target}"
    yield from _missing_prerequisites(config, origins)
    yield from _overridden_settings(config, origins)
    yield from _unused_check_headers(config)


def _missing_prerequisites(config: LbConfig, given: Container[str]) -> Iterator[str]:
    for key in settings_of(LbConfig):
        if key.startswith("acme_") and key in given and not config.acme_email:
            yield f"{key} has no effect without acme_email"
    if config.stop_haproxy_on_exit and not config.start_haproxy:
        yield "stop_haproxy_on_exit has no effect without start_haproxy"


def _overridden_settings(config: LbConfig, given: Container[str]) -> Iterator[str]:
    for key in ("health_check", "stats_bind"):
        if key in given and config.haproxy.is_set(key):
            yield f"{key} in [lb.haproxy] has no effect: {key} in [lb] replaces it"
    if config.stats_auth and config.stats_bind == "":
        yield "stats_auth has no effect: stats_bind turns the stats page off"
    if any(line.split()[0] == STRICT_KEYWORD for line in config.haproxy.global_lines):
        yield f"{STRICT_KEYWORD} in global_lines has no effect, and is left out: {STRICT_REASON}"


def _unused_check_headers(config: LbConfig) -> Iterator[str]:
    general_check = config.health_check or config.haproxy.health_check
    render = replace(config.haproxy, health_check=general_check, backend=config.backend)
    for name, table in config.backend.items():
        for key in ("health_check_host", "health_check_https"):
            if getattr(table, key) and not render.settings_of(name).health_check:
                yield f"{key} in [lb.backend.{name}] has no effect without health_check"
