"""The settings of the load balancer's side: each with its type, default, flag, limits and meaning.

The settings of its agent are in `gossip.agent.config.settings`; the values for the template are in
``[lb.haproxy]``. `lb.config_loader` reads and checks them.
"""

import os
import re
from pathlib import Path
from typing import Annotated

import msgspec
from msgspec import Struct

from gossip.errors import ConfigError
from gossip.safe_read import read_bounded, read_text
from gossip.settings.duration import Seconds
from gossip.settings.setting import Implied, Setting, Words
from lb.haproxy.api.client import Sockets
from lb.haproxy.config.parser import sections
from lb.haproxy.files.config_file import MAX_CONFIG_BYTES
from lb.haproxy.files.external_edit import OnForeignEdit
from lb.haproxy.process.inspection import (
    environment,
    files_read_by,
    options_of,
    unprivileged,
    working_directory,
)
from lb.haproxy.process.validate import FILE_PLACEHOLDER, Validator
from lb.haproxy.render.renderer import Frontend, RenderConfig, with_routes
from lb.haproxy.render.routes import parse_route_table, parse_routes
from lb.haproxy.sync.applier import ApplierSettings
from lb.haproxy.sync.runtime_update import Mode
from lb.haproxy.takeover.import_settings import Carried
from lb.haproxy.takeover.take_over import read_carried, with_carried
from lb.peer_cache import VIEW_NAME
from lb.policy.plan import PlanConfig
from lb.policy.server_set import SettleConfig
from lb.policy.validation import parse_networks

MAX_SOCKET_PATH = 91
"""A Unix socket's path has 107 bytes, and HAProxy appends its process id and ``.tmp`` while it binds."""
SETTLE = SettleConfig()
RETIRED = "From earlier versions, without effect"
DEPLOYMENT = ApplierSettings()
STATE_NAME = ".lb.state"
MASTER_SOCKETS = (Path("/run/haproxy/master.sock"), Path("/run/haproxy-master.sock"))
"""Our path, and that of Debian's systemd unit."""


BACKENDS = Implied(("web",))
_JINJA = re.compile(
    rb"\{\{|\{%[-+]?\s*(if|for|set|macro|include|import|from|block|extends|raw|with|call|filter)\b"
)
"""HAProxy's own formats have ``%{...}``, and ``{`` around conditions."""


class LbConfig(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The settings of the load balancer's side. Times are in seconds."""

    config_path: Annotated[str, Setting("HAProxy's configuration.", "--config-path", "FILE")] = (
        "/etc/haproxy/haproxy.cfg"
    )
    template: Annotated[
        str, Setting("Jinja2 template.", "--template", "FILE", default="the built-in one", is_live=True)
    ] = ""
    listen: Annotated[
        tuple[str, ...], Setting("Address for requests.", "--listen", "HOST:PORT", is_live=True)
    ] = ()
    stats_bind: Annotated[
        str | None,
        Setting(
            "HAProxy's status page; empty: none.",
            "--stats-bind",
            "HOST:PORT",
            default="127.0.0.1:8404",
            may_be_empty=True,
            is_live=True,
        ),
    ] = None  # default: as in [lb.haproxy]
    stats_auth: Annotated[
        str, Setting("USER:PASSWORD for that page, which may then be public.", is_secret=True, is_live=True)
    ] = ""
    health_check: Annotated[
        str,
        Setting(
            "Request that a healthy server answers, such as 'GET /healthz'.",
            "--health-check",
            "REQUEST",
            default="its port is open",
            is_live=True,
        ),
    ] = ""
    master_socket: Annotated[
        str,
        Setting(
            "Socket of HAProxy's master process.",
            "--master-socket",
            "PATH",
            default="/run/haproxy/master.sock, or Debian's /run/haproxy-master.sock",
        ),
    ] = ""  # default: the first of MASTER_SOCKETS that exists, else the first
    admin_socket: Annotated[
        str, Setting("Socket of HAProxy's worker for commands.", "--admin-socket", "PATH")
    ] = "/run/haproxy/admin.sock"
    state_file: Annotated[
        str,
        Setting(
            "File that keeps server states across reloads.",
            "--state-file",
            "PATH",
            default="beside the configuration",
        ),
    ] = ""
    start_haproxy: Annotated[bool, Setting("Start HAProxy and keep it running.", "--start-haproxy")] = False
    stop_haproxy_on_exit: Annotated[
        bool,
        Setting(
            "Stop the HAProxy that was started, after a clean leave.", "--stop-haproxy-on-exit", is_live=True
        ),
    ] = False
    take_over: Annotated[
        bool, Setting("Replace a file that gossip-lb did not write; keep a copy.", "--take-over")
    ] = False
    on_foreign_edit: Annotated[
        OnForeignEdit,
        Setting(
            "What to do when the file was edited: restore it, or hold.",
            "--on-foreign-edit",
            "POLICY",
            is_live=True,
        ),
    ] = OnForeignEdit.RESTORE
    mode: Annotated[
        Mode,
        Setting(
            "How HAProxy gets other servers: by commands where possible (auto), or by a reload.",
            "--mode",
            "MODE",
            is_live=True,
        ),
    ] = Mode.AUTO
    haproxy_binary: Annotated[str, Setting("HAProxy's program.", "--haproxy-binary", "FILE")] = "haproxy"
    stop_timeout: Annotated[Seconds, Setting("How long a HAProxy that is stopped may finish requests.")] = (
        Seconds(5)
    )
    validate_command: Annotated[
        tuple[str, ...],
        Setting(
            "Command that checks {file}.",
            "--validate-command",
            "COMMAND",
            default="haproxy -c -f {file}",
            words=Words.SHELL,
        ),
    ] = ()  # default: haproxy_binary -c -f {file}
    validate_timeout: Annotated[Seconds, Setting("How long the check of a file may take.", above=0)] = (
        Seconds(10)
    )
    runtime_timeout: Annotated[
        Seconds, Setting("How long HAProxy may take to answer a command.", above=0)
    ] = Seconds(1)
    reload_timeout: Annotated[Seconds, Setting("How long a reload may take.", above=0)] = Seconds(5)
    min_reload_interval: Annotated[
        Seconds, Setting("Least time between two reloads.", "--min-reload-interval", "DURATION", is_live=True)
    ] = Seconds(DEPLOYMENT.min_reload_interval)
    max_old_workers: Annotated[
        int,
        Setting(
            "Workers of earlier reloads that may still finish requests before a reload waits.",
            at_least=1,
            is_live=True,
        ),
    ] = DEPLOYMENT.max_old_workers
    max_old_workers_wait: Annotated[Seconds, Setting("How long a reload waits for them.", is_live=True)] = (
        Seconds(DEPLOYMENT.max_old_workers_wait)
    )
    reconcile_interval: Annotated[
        Seconds, Setting("Time between two looks at what HAProxy runs.", above=0, is_live=True)
    ] = Seconds(DEPLOYMENT.reconcile_interval)
    arrive_calm: Annotated[
        Seconds, Setting(f"{RETIRED}: `arrive_quiet` is the time between two changes.")
    ] = Seconds(SETTLE.calm)
    arrive_quiet: Annotated[
        Seconds, Setting("Time between two changes of the servers: what happens meanwhile goes together.")
    ] = Seconds(SETTLE.quiet)
    arrive_at_most: Annotated[Seconds, Setting("Longest time that an arrival waits for others.")] = Seconds(
        SETTLE.at_most
    )
    settle_max: Annotated[
        Seconds,
        Setting("Time, plus 10s, for which another balancer may have other servers until `status` names it."),
    ] = Seconds(SETTLE.settle_max)
    join_wait: Annotated[
        Seconds,
        Setting(
            f"{RETIRED}: a server of an old file stays until HAProxy calls it DOWN.",
            "--join-wait",
            "DURATION",
        ),
    ] = Seconds(SETTLE.join_wait)
    min_backends: Annotated[
        int,
        Setting(
            "Servers that each backend keeps: no failure removes these last ones, a leave only if DOWN.",
            at_least=1,
        ),
    ] = SETTLE.min_backends
    role_tag: Annotated[str, Setting("Tag that says which members are servers.")] = "role"
    role: Annotated[str, Setting("Members with tag role=ROLE are servers.", "--role", "ROLE")] = "backend"
    default_port: Annotated[
        int | None,
        Setting(
            "Port of members without the tag.",
            "--default-port",
            "PORT",
            default="none: they are no servers",
            at_least=1,
        ),
    ] = None
    port_tag: Annotated[str, Setting("Tag with a server's port.", "--port-tag", "TAG")] = "port"
    weight_tag: Annotated[str | None, Setting("Tag with a server's weight.", default="none")] = None
    backend_tag: Annotated[
        str | None, Setting("Tag with the backend that a server is for.", default="none")
    ] = None
    backends: Annotated[tuple[str, ...], Setting("Backend name.", "--backend", "NAME")] = BACKENDS
    routes: Annotated[
        dict[str, str],
        Setting(
            "Backend for a host, for a path there, or for all others (*); `backends` follows from them.",
            "--route",
            "HOST[/PATH]=BACKEND",
            is_live=True,
            parse=parse_route_table,
        ),
    ] = {}
    allowed_networks: Annotated[
        tuple[str, ...],
        Setting("Network that servers may be in.", "--allow-network", "CIDR", default="RFC 1918, fc00::/7"),
    ] = ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7")
    haproxy: Annotated[RenderConfig, Setting("What the template may print.", is_table=True, is_live=True)] = (
        RenderConfig()
    )

    @property
    def target(self) -> Path:
        """The file that HAProxy reads; for a symbolic link, the file that it leads to."""
        return Path(os.path.realpath(self.config_path))

    def beside(self, name: str) -> Path:
        """Return the path of our file `name`, which is in the directory of the configuration.

        Earlier versions had some of them beside a symbolic link instead: such a file stays in use.
        """
        old = Path(self.config_path).absolute().with_name(name)
        path = self.target.with_name(name)
        return old if old.exists() and not path.exists() else path

    @property
    def names_backend(self) -> bool:
        """Whether the user set `backends`, which permits edits of a user-managed haproxy.cfg."""
        return not isinstance(self.backends, Implied)

    @property
    def sockets(self) -> Sockets:
        """HAProxy's command sockets."""
        state = Path(self.state_file) if self.state_file else self.target.with_name(STATE_NAME)
        masters = (Path(self.master_socket),) if self.master_socket else MASTER_SOCKETS
        return Sockets(masters[0], Path(self.admin_socket), state, masters[1:])

    @property
    def view_file(self) -> Path:
        """The file with the addresses of members for the next start."""
        return self.sockets.state_file.parent / VIEW_NAME

    @property
    def render(self) -> RenderConfig:
        """The values for the template; without other frontends there is one, on the first backend."""
        sockets = self.sockets
        changes: dict[str, object] = {
            "admin_socket": str(sockets.admin),
            "state_file": str(sockets.state_file),
        }
        changes |= {key: value for key in ("stats_auth", "health_check") if (value := getattr(self, key))}
        if self.stats_bind is not None:
            changes["stats_bind"] = self.stats_bind or None
        config = msgspec.structs.replace(self.haproxy, **changes)
        if self.listen or config.frontends == (Frontend(),):
            frontend = Frontend(binds=self.listen or Frontend().binds, backend=self.backends[0])
            config = msgspec.structs.replace(config, frontends=(frontend,))
        return with_routes(config, parse_routes(self.routes, self.backends)) if self.routes else config

    def render_here(self, carried: Carried | None = None) -> RenderConfig:
        """Return `render` with the additions of this machine: carried lines, and a user other than root.

        `carried` is what a take-over would carry over; default: the result of an earlier take-over.

        Raises:
            ConfigError: the result of an earlier take-over cannot be read or used.
        """
        config = with_carried(self.render, carried or read_carried(self.target.parent))
        has_own = any(line.split()[0] in ("uid", "gid", "user", "group") for line in config.global_lines)
        if config.user is None and config.group is None and not has_own:
            identity = unprivileged(self.sockets.present_master(), is_started_by_us=self.start_haproxy)
            user, group = identity or (None, None)
            config = msgspec.structs.replace(config, user=user, group=group)
        return config

    def plan(self, *, allow_loopback: bool = False) -> PlanConfig:
        """Return the rules for which members are servers, without the agent's own listeners."""
        return PlanConfig(
            role_tag=self.role_tag,
            role=self.role,
            port_tag=self.port_tag,
            default_port=self.default_port,
            weight_tag=self.weight_tag,
            backend_tag=self.backend_tag,
            backends=self.backends,
            allowed_networks=parse_networks(self.allowed_networks),
            allow_loopback=allow_loopback,
        )

    @property
    def settle(self) -> SettleConfig:
        """The timings of changes of the file."""
        return SettleConfig(
            quiet=self.arrive_quiet,
            at_most=self.arrive_at_most,
            min_backends=self.min_backends,
        )

    @property
    def deployment(self) -> ApplierSettings:
        """The timings of reloads."""
        return ApplierSettings(
            min_reload_interval=self.min_reload_interval,
            max_old_workers=self.max_old_workers,
            max_old_workers_wait=self.max_old_workers_wait,
            reconcile_interval=self.reconcile_interval,
            on_foreign_edit=self.on_foreign_edit,
            mode=self.mode,
        )

    @property
    def validator(self) -> Validator:
        """The validator of candidates."""
        command = self.validate_command or (self.haproxy_binary, "-c", "-f", FILE_PLACEHOLDER)
        return Validator(
            command,
            self.validate_timeout,
            lambda: working_directory(self.sockets.present_master()),
            # A command of one's own may need its own variables.
            lambda: None if self.validate_command else environment(self.sockets.present_master()),
            lambda: (
                () if self.validate_command else files_read_by(self.sockets.present_master(), self.target)
            ),
            lambda: () if self.validate_command else options_of(self.sockets.present_master()),
        )

    def read_plain(self) -> bytes | None:
        """Return the template if it is no template but an ordinary haproxy.cfg, otherwise None.

        Raises:
            ConfigError: it cannot be read, or is the file that HAProxy reads.
        """
        if not self.template:
            return None
        path = Path(self.template)
        if path.resolve() == self.target:
            raise ConfigError(f"--template and --config-path are the same file {path}: leave out --template")
        content = read_bounded(path, "template", MAX_CONFIG_BYTES)
        is_plain = any(section.keyword for section in sections(content)) and not _JINJA.search(content)
        return content if is_plain else None

    def read_template(self) -> str | None:
        """Return the text of the template, None for the one in the package.

        Raises:
            ConfigError: it cannot be read.
        """
        if not self.template:
            return None
        return read_text(Path(self.template), "template")
