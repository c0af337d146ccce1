"""Fuzz targets in the load balancer: haproxy.cfg, HAProxy's responses, and the `.lb.*` state files."""

from contextlib import suppress

import msgspec

from gossip.errors import ConfigError, RemoteProtocolError
from lb.daemon.fast_start import Start
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.api.master import parse_processes
from lb.haproxy.api.reload_state import build_state_file
from lb.haproxy.api.show_servers import parse_table
from lb.haproxy.config import bind
from lb.haproxy.config.managed_block import blank_managed_lines, remove_managed_blocks, unmark_blocks
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.user_config import UserConfig
from lb.haproxy.files.edit_backup import compare
from lb.haproxy.files.history import LOG_NAME, History
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.render_config import RenderConfig
from lb.haproxy.sync.freeze import Freeze
from lb.haproxy.sync.restore import listed_registrations
from lb.haproxy.sync.runtime_or_reload import find_change
from lb.haproxy.sync.worker_record import States, WorkerRecord
from lb.haproxy.takeover.import_settings import import_settings
from lb.haproxy.takeover.take_over import CARRIED_NAME, read_carried
from lb.peers.cache import PEER_CACHE_NAME, read_peer_cache
from lb.peers.drain_store import DrainRecord, decode_records
from lb.policy.plan import Backend, Plan, PlanConfig, Server
from lb.settings.loader import load_lb_config
from lb.state_files.directory import Directory, SwapError
from lb.state_files.state_file import StateFile
from tests.fuzz.agent import folder, written
from tests.fuzz.corpus import stored
from tests.fuzz.target import target

STATE = b"""1
# be_id be_name srv_id srv_name srv_addr srv_op_state srv_admin_state srv_uweight srv_iweight srv_time_since_last_change srv_check_status srv_check_result srv_check_health srv_check_state srv_agent_state bk_f_forced_id srv_f_forced_id srv_fqdn srv_port srvrecord srv_use_ssl srv_check_port srv_check_addr srv_agent_addr srv_agent_port
3 web 1 web-1 10.0.0.1 2 0 1 1 9 6 3 4 6 0 0 0 - 8080 - 0 0 - - 0
"""  # noqa: E501 - one line of HAProxy's
PROCESSES = b"""#<PID> <type> <reloads> <uptime> <version>
12 master 1 [failed: 0] 0d00h00m09s 2.6.12
# workers
15 worker 0 0d00h00m08s 2.6.12
# old workers
14 worker 1 0d00h00m09s 2.6.12
"""
OWNED = b"""global
    maxconn 100
defaults base
    mode http
    timeout client 5s
frontend f
    bind :80
    default_backend web
backend web from base
    cookie S insert
    .if defined(X)
    server "a" ipv4@10.0.0.1:80 weight 5
    .endif
    http-request deny if FALSE
    # gossip-lb: begin
    retries 3
    server b 10.0.0.2:80 id 1 check
    # gossip-lb: end
    server-template t 1-3 app:80
"""
MAX_BACKENDS = 3
TOML = b"""[lb]
listen = ["*:80"]
stats_bind = ""

[lb.haproxy]
timeout_server = "30s"
"""


@target(seeds=lambda: stored("lb-*/haproxy.cfg"))
def haproxy_cfg(data: bytes) -> None:
    """Parse a haproxy.cfg, whether generated or written by hand."""
    parse_config(data)
    bind.listeners(data)
    import_settings(data, "/run/haproxy.sock")
    compare(b"global\n", data)


@target(ConfigError, seeds=lambda: [OWNED, *stored("lb-*/haproxy.cfg")])
def owned_cfg(data: bytes) -> None:
    """Add managed blocks to a user-managed haproxy.cfg, and remove them again."""
    backends = tuple(dict.fromkeys(UserConfig(blank_managed_lines(data)).backends))[:MAX_BACKENDS]
    listed_registrations(data, PlanConfig(backends=backends or ("web",)))
    unmark_blocks(data)
    renderer = ManagedBlockRenderer(data, backends, RenderConfig())
    new = (Backend(name, (Server("new", "new", name, "10.9.9.9", 80, 100, 7),)) for name in backends)
    plan = Plan(tuple(new))
    content = renderer.render(plan)
    assert remove_managed_blocks(content) == renderer.base
    renderer.inspect(content, plan)
    find_change(parse_config(data), parse_config(content))


@target(HAProxyError, seeds=lambda: [STATE])
def server_states(data: bytes) -> None:
    """Parse HAProxy's response to ``show servers state``."""
    table = data.decode(errors="replace")
    parse_table(table)
    config = parse_config(data)
    build_state_file(table, config, config, {})


@target(HAProxyError, seeds=lambda: [PROCESSES])
def processes(data: bytes) -> None:
    """Parse the HAProxy master's response to ``show proc``."""
    parse_processes(data.decode(errors="replace"))


@target(ConfigError, seeds=lambda: stored("lb-*/.lb.carried"))
def carried_lines(data: bytes) -> None:
    """Parse the configuration lines that `--take-over` preserved."""
    written(CARRIED_NAME, data)
    read_carried(folder())


@target(seeds=lambda: stored("lb-*/.lb.members"))
def last_members(data: bytes) -> None:
    """Parse the member list cached by the previous run."""
    read_peer_cache(written(PEER_CACHE_NAME, data))


@target(
    seeds=lambda: [
        *stored("lb-*/.lb.worker"),
        *stored("lb-*/.lb.start"),
        b'{"since": 1, "reason": ""}',
        b'[[{"backend": "b", "server": "s"}, "maint"]]',
    ]
)
def small_files(data: bytes) -> None:
    """Parse the JSON state files: worker record, freeze, admin states, start parameters and drains."""
    path = written(".lb.state", data)
    for kind in (WorkerRecord, Freeze, States, Start, tuple[DrainRecord, ...]):
        with suppress(SwapError):
            StateFile(Directory(path.parent), path.name, kind).load()


@target(RemoteProtocolError, seeds=lambda: [msgspec.msgpack.encode((DrainRecord(b"web-1", True, 1),))])
def drains(data: bytes) -> None:
    """Parse the list of drained servers that another load balancer sends."""
    decode_records(data)


@target(seeds=lambda: [b'{"id": 1, "at": 2, "reason": "web-1 failed", "digest": "' + b"0" * 64 + b'"}\n'])
def past_changes(data: bytes) -> None:
    """Parse the change history."""
    History(written(LOG_NAME, data).parent).entries()


@target(ConfigError, seeds=lambda: [TOML])
def balancer_settings(data: bytes) -> None:
    """Parse the `[lb]` table of a configuration file."""
    load_lb_config({}, written("lb.toml", data), {})
