"""Rejects settings that are valid one by one, but cannot work together. Each check raises `ConfigError`."""

from pathlib import Path

from gossip.errors import ConfigError, os_reason
from gossip.system.links import real_path
from lb.haproxy.process.validate import FILE_PLACEHOLDER
from lb.haproxy.render.render_config import MAX_SOCKET_PATH, Frontend, check_backends
from lb.haproxy.render.routes import ALL
from lb.settings.config import LbConfig


def check_lb_config(config: LbConfig) -> None:
    """Check everything that ``gossip-lb run`` needs."""
    if config.role == "*":
        raise ConfigError(
            "role '*': wildcards are not supported: give the exact value of the role tag, such as 'backend'"
        )
    check_haproxy_access(config)
    config.plan()  # building the plan validates the routes, the networks and the template's values
    _check_backend_tables(config)
    if config.read_plain_template() is None:
        config.read_template()  # fails if the file is not text
    _check_frontends(config)
    check_backends(config.render, config.backends)
    _check_tcp_services(config)


def check_haproxy_access(config: LbConfig) -> None:
    """Check the settings with which a command reaches HAProxy and runs its validation."""
    try:
        real_path(config.config_path)
    except OSError as error:
        raise ConfigError(f"config_path {config.config_path}: {os_reason(error)}") from None
    if not config.target.name:
        raise ConfigError(f"config_path {config.config_path}: this is a directory: give the path of a file")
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


def _check_backend_tables(config: LbConfig) -> None:
    for name in config.backend:
        if name not in config.backends:
            raise ConfigError(
                f"[lb.backend.NAME]: there is no backend {name!a:.70}: use one of "
                f"{', '.join(config.backends)}, or add the backend to the routes or to backends"
            )


def _check_frontends(config: LbConfig) -> None:
    if config.routes:
        allowed = (Frontend().backend, config.routes.get(ALL))  # the default, and the target of the route *
        for frontend in config.haproxy.frontends:
            if frontend.backend not in allowed:
                raise ConfigError(
                    f"frontend {frontend.name} sets backend {frontend.backend!r}, but routes apply to all "
                    "frontends: remove the frontend's backend setting"
                )
    for frontend in config.render.frontends:
        if not frontend.binds:
            raise ConfigError(f"frontend {frontend.name} has no binds: add an address to listen on")


def _check_tcp_services(config: LbConfig) -> None:
    render = config.render
    render.check_ports(config.https_listen)
    for name in (*config.routes.values(), *(frontend.backend for frontend in render.frontends)):
        if render.settings_of(name).is_tcp:
            raise ConfigError(
                f"backend {name} gets HTTP requests from a route or a frontend, but tcp_listen makes it a "
                "TCP service: use two backends"
            )
    if config.http_backends:
        return
    http_settings = {"listen": config.listen, "[lb.https]": config.https_listen}
    http_settings |= {
        name: getattr(config, name) for name, key in config.template_settings.items() if key.needs_http
    }
    for name, value in http_settings.items():
        if value:
            raise ConfigError(
                f"{name} needs an HTTP backend, but all backends are TCP services: add a backend to backends"
            )
