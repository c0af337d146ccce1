"""Typical values for each setting, derived from the setting's declaration where possible.

Strings may contain placeholders that are filled in for each program. ``{dir}`` is the program's directory,
``{host}`` is its address, and ``{peer}`` is the address of a member to join.
"""

from __future__ import annotations

import shutil
from collections.abc import Mapping, Sequence
from enum import Enum

import msgspec

from gossip.agent.config.settings import AgentConfig
from gossip.settings.setting import Declared, settings_of
from lb.haproxy.render.render_config import RENDER_ONLY, RenderConfig
from lb.haproxy.render.values import BALANCE, is_duration
from lb.settings.config import LbConfig

KEY = "AAECAwQFBgcICQoLDA0ODw=="
TABLES = {"lb.haproxy", "lb.backend", "lb.https"}
"""The known tables. tests/integration/lb/test_site.py covers [lb.backend.NAME] and [lb.https]."""
NEED_AN_AUTHORITY = {f"lb.{name}" for name in settings_of(LbConfig) if name.startswith("acme_")}
"""A row must never contact the default certificate authority. tests/e2e/https covers these settings."""
Values = Sequence[object]

TYPICAL: Mapping[str, Values] = {
    # The type of a string setting does not say which strings are valid.
    "agent.node_name": ("{name}.example", "{name} ü"),
    "agent.bind": ("{host}", "{host}:7946", ":7946"),
    "agent.advertise": ("{host}", "{host}:7946"),
    "agent.interface": ("eth0",),
    "agent.tags": ({"dc": "eu", "note": "a=b c"},),
    "agent.services": ({"web": "8001", "api": "{host}:8002"},),
    "agent.docker_socket": ("{dir}/docker.sock",),
    "agent.docker_network": ("site",),
    "agent.tags_file": ("{dir}/tags.json",),
    "agent.role": ("db",),
    "agent.encrypt_key": (KEY,),
    "agent.encrypt_file": ("{dir}/key",),
    "agent.keyring_file": ("{dir}/keyring",),
    "agent.label": ("shop",),
    "agent.skip_inbound_label_check": (False,),  # only a proxy in front can remove labels
    "agent.start_join": (("{peer}",), ("web/{peer}:7946", "{host}")),
    "agent.retry_join": (("{peer}",), ("web/{peer}:7946", "{host}")),
    "agent.discover": ("shop",),
    "agent.mdns_interface": ("eth0",),
    "agent.snapshot_path": ("{dir}/snapshot",),
    "agent.rpc_addr": ("", "unix:{dir}/rpc", "{host}:7373", ":7400"),
    "agent.rpc_auth": ("t0ken",),
    "agent.event_handlers": (("cat >>{dir}/events",), ("user:deploy=cat >>{dir}/events", "query=echo well")),
    "agent.record_dir": ("{dir}",),
    "agent.control": ("{dir}/control",),
    "agent.http": ("{host}", ":7375"),
    "agent.http_names": (("site.example",),),
    "agent.http_auth": ("me:secret",),
    "lb.config_path": ("{dir}/haproxy.cfg",),
    "lb.template": ("{dir}/template.j2", "{dir}/plain.cfg"),
    "lb.listen": ((":8080",), ("{host}:8081", "127.0.0.1:8081")),
    "lb.stats_bind": ("", "127.0.0.1:8405"),
    "lb.stats_auth": ("me:secret",),
    "lb.health_check": ("GET /", "/"),
    "lb.health_check_interval": ("200ms",),
    "lb.wait_for_server": ("2s",),
    "lb.error_page_503": ("{dir}/plain.cfg",),  # any text is a page
    "lb.proxy_protocol_from": (("192.0.2.0/24",),),
    "lb.trusted_proxies": (("10.99.0.0/16",),),
    "lb.max_unavailable": ("1", "50%"),
    "lb.master_socket": ("{dir}/m",),
    "lb.admin_socket": ("{dir}/a",),
    "lb.state_file": ("{dir}/state",),
    "lb.haproxy_binary": (shutil.which("haproxy") or "haproxy",),
    "lb.validate_command": (("haproxy", "-c", "-q", "-f", "{file}"),),
    "lb.role_tag": ("duty",),
    "lb.role": ("app",),
    "lb.port_tag": ("http-port",),
    "lb.weight_tag": ("weight",),
    "lb.backend_tag": ("backend",),
    "lb.backends": (("nodes",), ("nodes", "api")),
    "lb.routes": ({"*": "web"}, {"site.example/api": "web", "*": "web"}),
    "lb.allowed_networks": (("10.99.0.0/16", "fd00::/8"),),
    "haproxy.frontends": (({"name": "site", "binds": ["*:8082"], "backend": "{backend}"},),),
    "haproxy.stats_bind": ("127.0.0.1:8406",),
    "haproxy.user": ("daemon",),
    "haproxy.group": ("daemon",),
    "haproxy.log": ("stderr format short local0",),
    "haproxy.global_lines": (("maxconn 500",),),
    "haproxy.defaults_lines": (("option http-ignore-probes",),),
    "haproxy.balance": BALANCE,
    "haproxy.health_check": ("GET /",),
    "haproxy.page_cookie": ("page",),
    "haproxy.sticky_cookie": ("SRV",),
    # The extremes of these settings' ranges would make the test's operations fail.
    "agent.ready_fd": (1,),
    "agent.broadcast_timeout": ("20s", "1h"),  # a busy machine needs over 1 s for a broadcast
    "agent.reconnect_interval": ("1s", "1h"),
    "agent.user_event_size_limit": (100, 9216),
    "agent.query_size_limit": (200, 60_000),
    "agent.query_response_size_limit": (200, 60_000),
    "lb.arrive_at_most": ("0s", "3s"),  # with "1h", a server that misses the first batch waits an hour
    "lb.default_port": (8000,),
    "lb.min_servers": (1,),
    "lb.validate_timeout": ("30s",),
    "lb.runtime_timeout": ("5s",),
    "lb.reload_timeout": ("20s",),
    "lb.min_reload_interval": ("0s", "500ms"),
    "lb.reconcile_interval": ("1s", "1h"),
}


def all_values() -> dict[str, Values]:
    """Return the values to try for each setting, keyed by program (or table) and name.

    Raises:
        LookupError: a setting's values cannot be derived from its declaration. The message says what to add.
    """
    declared = {f"agent.{name}": item for name, item in settings_of(AgentConfig).items()}
    declared |= {f"lb.{name}": item for name, item in settings_of(LbConfig).items()}
    tables = {name for name, item in declared.items() if item.setting.is_table}
    found = {
        name: TYPICAL.get(name) or _declared_values(name, item)
        for name, item in declared.items()
        if name not in tables | NEED_AN_AUTHORITY
    }
    defaults: Mapping[str, object] = msgspec.to_builtins(RenderConfig())
    for field, default in defaults.items():
        if field not in (*RENDER_ONLY, "written_keys"):
            found[f"haproxy.{field}"] = TYPICAL.get(f"haproxy.{field}") or _values_beside(field, default)
    if unknown := [*TYPICAL.keys() - found.keys(), *tables - TABLES]:
        raise LookupError(
            f"{unknown[0]}: no such setting, or a new table: change tests/e2e/pairwise_config/values.py"
        )
    return found


def _declared_values(name: str, item: Declared) -> Values:
    setting = item.setting
    if item.is_switch:
        return (not item.default,)
    if isinstance(item.kind, type) and issubclass(item.kind, Enum):
        return tuple(each.value for each in item.kind)
    if setting.choices:
        return setting.choices
    if item.is_duration and setting.above is None:
        return (f"{setting.at_least or 0:g}s", "1h")
    if item.is_number and isinstance(item.default, int):
        ends = (setting.at_least, setting.at_most)
        return tuple(int(end) for end in ends if end is not None) or (item.default + 1,)
    raise _unknown(name)


def _values_beside(name: str, default: object) -> Values:
    """Return the values to try for a field of [lb.haproxy], for which only the default is known."""
    if isinstance(default, bool):
        return (not default,)
    if isinstance(default, str) and is_duration(default):
        return ("7s",)
    raise _unknown(f"haproxy.{name}")


def _unknown(name: str) -> LookupError:
    return LookupError(
        f"{name}: cannot derive test values from its type; add them to tests/e2e/pairwise_config/values.py"
    )
