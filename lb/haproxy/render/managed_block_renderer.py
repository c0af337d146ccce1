"""Renders a plan into the managed blocks of a user-managed haproxy.cfg.

The operator's lines are preserved byte for byte. The same file, settings and plan always give the same
output. `lb.haproxy.config.managed_block` defines the format of a managed block, and
`lb.haproxy.backend` decides what a block contains besides servers.
"""

from collections.abc import Mapping, Sequence
from itertools import pairwise

from msgspec import Struct
from msgspec.structs import replace

from gossip.errors import ConfigError
from lb.haproxy.backend.assemble import Features, assemble, default_server_lines
from lb.haproxy.backend.choices import overriding_lines, read_choices
from lb.haproxy.backend.cookies import sticky
from lb.haproxy.backend.modes import Mode
from lb.haproxy.backend.old_worker_routing import closing_rule
from lb.haproxy.backend.tuning import decide
from lb.haproxy.backend.waiting import script
from lb.haproxy.backend.waiting.plan import DEFAULTS_LINES, Waiting, listener_section, plan_waiting
from lb.haproxy.config.bind import Variables
from lb.haproxy.config.includes import FileSet
from lb.haproxy.config.managed_block import (
    STATE_KEYWORDS,
    blank_managed_lines,
    count_user_lines_above,
    extract_managed_lines,
    insert_managed_blocks,
    make_managed_block,
    remove_managed_blocks,
)
from lb.haproxy.config.parser import (
    BACKEND_SECTIONS,
    BLANK_DIGEST,
    DEFAULT_WEIGHT,
    DIGEST_VARIABLE,
    MANAGED_BLOCK_DIGEST_VARIABLE,
    ServerAddress,
    configured_servers,
    count_digests,
    sections,
    set_digest,
    split_address,
    unquoted,
)
from lb.haproxy.config.proxy import Proxy
from lb.haproxy.config.user_config import InsertionPoint, UserConfig, is_socket
from lb.haproxy.render.own_servers import inherited_lines, lines_out_of_rotation, protocol_conflict
from lb.haproxy.render.render_config import RenderConfig
from lb.haproxy.render.verify_output import inspect
from lb.policy.plan import Backend, ClosedBackend, Plan, Server
from lb.policy.view import ServerName, Servers

IDLE_CLOSE = ("option", "idle-close-on-response")
"""After a reload, an idle connection is closed only after its next response, so that no request is lost."""
_NO_RETRIES = "in TCP mode, requests in flight on a crashed server are not retried"
_ONLY_SERVERS = "only servers are added: this file has no defaults, and haproxy's other files are unknown"


class Protection(Struct, frozen=True):
    """What to add to one backend: its rules, its other lines, and the options for each server line."""

    rules: tuple[str, ...]
    lines: tuple[str, ...]
    is_checked: bool
    has_cookie: bool  # whether each server line needs a cookie value for session persistence
    kept: tuple[str, ...]  # the operator's lines that override a default, formatted for display
    lacks: tuple[str, ...]  # descriptions of the protection that this backend cannot have


class ManagedBlockRenderer:
    """Adds servers to a user-managed haproxy.cfg.

    Raises:
        ConfigError: one of `backends` is missing, or the operator's lines conflict with the managed lines.
    """

    def __init__(
        self,
        content: bytes,
        backends: Sequence[str],
        config: RenderConfig,
        *,
        files: FileSet = FileSet(),  # noqa: B008 - frozen
        variable: str = MANAGED_BLOCK_DIGEST_VARIABLE,
        has_weights: bool = False,
    ) -> None:
        """Parse `content`, which may already contain managed blocks.

        `files` are the other files that HAProxy loads. `variable` is the environment variable that holds the
        digest. Without `has_weights`, server lines have a weight only in a backend where a member advertises
        one. In the other backends, the operator's default weight applies.
        """
        self.base = remove_managed_blocks(content)
        if count_digests(self.base):
            raise ConfigError(
                f"it has a line 'setenv {DIGEST_VARIABLE}', which is reserved for generated files: remove it"
            )
        self.file = file = UserConfig(blank_managed_lines(content), files)
        self._above = count_user_lines_above(content)
        self.proxies: Mapping[str, Proxy] = {name: file.proxy(name) for name in backends}
        self._waiting = _plan_waiting(self.proxies, config, file)
        self.protections: Mapping[str, Protection] = {
            name: _protect(proxy, config, file, self._waiting.get(name, Waiting()))
            for name, proxy in self.proxies.items()
        }
        previous = {each.name: each for each in sections(content) if each.keyword in BACKEND_SECTIONS}
        self._inherited = {
            name: inherited_lines(proxy, previous.get(name)) for name, proxy in self.proxies.items()
        }
        joins_reload = any(
            not proxy.is_dynamic or self.protections[name].has_cookie for name, proxy in self.proxies.items()
        )
        self.closing_on_response = _can_close_on_response(file) if joins_reload else ()
        self.servers: tuple[ServerAddress, ...] = tuple(
            server for server in configured_servers(self.base) if server.name.backend in self.proxies
        )
        self._out_of_rotation = {
            ServerName(backend, server)
            for backend, proxy in self.proxies.items()
            for server in lines_out_of_rotation(proxy)
        }
        # HAProxy warns about each server that is down in the state file. With zero-warning, such a warning
        # would prevent it from starting.
        state = () if file.is_strict else zip(STATE_KEYWORDS, ("local", config.state_file), strict=True)
        self._state = tuple(map(" ".join, state))
        self._variable = variable
        self._has_weights = has_weights
        # Two sockets with the same path conflict. A file without `global` may be one of several files, and
        # another of them may already define the socket.
        is_fragment = (
            variable == MANAGED_BLOCK_DIGEST_VARIABLE
            and file.global_insertion_point() is None
            and not file.is_known
        )
        point, lines = _global_part(file, "" if is_fragment else config.admin_socket, files.variables)
        keywords = {line.words[0] for line in file.global_lines()}
        script_lines = script.global_lines(config.directory, keywords) if config.has_waits else ()
        self._global = point, (*lines, *script_lines)

    def render(self, plan: Plan) -> bytes:
        """Return the operator's file with the servers of `plan` in its managed blocks.

        Raises:
            ConfigError: the last line of the file is truncated.
        """
        point, lines = self._global
        lines += (f"setenv {self._variable} {BLANK_DIGEST}", *listener_section(self._waiting.values()))
        parts = {point: lines}
        for defaults in self.file.editable("defaults") if self._waiting else ():
            if defaults.is_http and defaults.find("option", "abortonclose") is None:
                parts[self.file.end_of(defaults.section)] = DEFAULTS_LINES
        for other in self.file.editable(*BACKEND_SECTIONS):
            if other.section.name in self._waiting.keys() - self.proxies.keys():
                parts[self.file.end_of(other.section)] = self._waiting[other.section.name].lines
        for backend in self._managed_servers(plan).backends:
            proxy, protection = self.proxies[backend.name], self.protections[backend.name]
            has_weights = self._has_weights or any(s.weight != DEFAULT_WEIGHT for s in backend.servers)
            servers = [self._server_line(s, protection, has_weight=has_weights) for s in backend.servers]
            rules_point = self.file.rules_point(proxy.section, with_responses=backend.name in self._waiting)
            parts[rules_point] = (*self._closing_rules(proxy), *protection.rules)
            end = self.file.end_of(proxy.section)  # may equal `rules_point`
            parts[end] = (
                *parts.get(end, ()),
                *protection.lines,
                *self._inherited[backend.name],
                *self._state,
                *servers,
            )
        for client in self.closing_on_response:
            end = self.file.end_of(client.section)
            parts[end] = (" ".join(IDLE_CLOSE), *parts.get(end, ()))
        blocks = {self._above[at.above]: make_managed_block(part, at.indent) for at, part in parts.items()}
        return set_digest(insert_managed_blocks(self.base, blocks))

    def inspect(self, content: bytes, plan: Plan) -> tuple[str, ...]:
        """Return the problems in the managed blocks of `content`. The other lines must be unchanged."""
        if remove_managed_blocks(content) != self.base:
            return ("the lines outside the managed blocks differ from the user-managed file",)
        reference = extract_managed_lines(self.render(plan.emptied()))
        return inspect(extract_managed_lines(content), reference, self._managed_servers(plan))

    def waiting_in(self, plan: Plan) -> Mapping[str, Waiting]:
        """Return how the requests of each backend of `plan` wait, if they do."""
        return {each.name: self._waiting[each.name] for each in plan.backends if each.name in self._waiting}

    def _closing_rules(self, proxy: Proxy) -> tuple[str, ...]:
        """Return the rules for an idle client that `IDLE_CLOSE` has kept in a worker without servers."""
        name = proxy.section.name
        reaches_current_worker = self._waiting.get(name, Waiting()).uses_listener
        if not self.closing_on_response or not proxy.is_http or reaches_current_worker:
            return ()
        # The rules of a ``listen`` section also apply to the requests that it sends to other backends.
        return () if proxy.find("use_backend") else (closing_rule(name, sticky.server_sample(proxy)),)

    def _managed_servers(self, plan: Plan) -> Plan:
        """Return `plan` without the servers that already have a ``server`` line written by the operator."""
        static, names = self.own_endpoints({}), {server.name for server in self.servers}
        mixed = {name.backend for name in names}

        def is_managed(server: Server) -> bool:
            # The plan gives a member the name of the line whose address HAProxy has resolved to the member's.
            return (server.backend, server.host, server.port) not in static and server.full_name not in names

        return Plan(
            tuple(
                Backend(b.name, tuple(filter(is_managed, b.servers))) if b.name in mixed else b
                for b in plan.backends
            )
        )

    def own_endpoints(self, views: Servers) -> dict[tuple[str, str, int], str]:
        """Return the names of the operator's servers by backend, host and port.

        If a line has a host name or a variable, its address is the one that HAProxy reports in `views`.
        Such a line has no address if it is out of rotation, so that the member gets a server that serves.
        """
        endpoints = {}
        for server in self.servers:
            host, port = server.host, server.port
            if host is None and server.name in views and server.name not in self._out_of_rotation:
                host, port = split_address(views[server.name].address)
            if host is not None:
                endpoints[server.name.backend, host, port] = server.name.server
        return endpoints

    def closed_backends(self, current: bytes) -> Mapping[str, ClosedBackend]:
        """Return the backends whose transport is unknown. They keep their servers of the `current` file."""
        reasons = {name: why for name, proxy in self.proxies.items() if (why := protocol_conflict(proxy))}
        servers = (*self.servers, *configured_servers(current)) if reasons else ()
        endpoints = frozenset((server.name.backend, server.host, server.port) for server in servers)
        return {name: ClosedBackend(reason, endpoints) for name, reason in reasons.items()}

    def _server_line(self, server: Server, protection: Protection, *, has_weight: bool) -> str:
        weight = f" weight {server.weight}" if has_weight else ""
        cookie = f" cookie {server.name}" if protection.has_cookie else ""
        check = " check" if protection.is_checked else ""
        return f"server {server.name} {server.address} id {server.id}{weight}{check}{cookie}"


def _protect(proxy: Proxy, config: RenderConfig, file: UserConfig, waiting: Waiting) -> Protection:
    """Return the lines to add to a backend, except any that could override a setting in another file."""
    name, choices = proxy.section.name, read_choices(proxy)
    settings = config.tuning_settings(name, wait_replaces_retries=waiting.replaces_retries)
    tuning = decide(choices, settings, Mode.USER_MANAGED)
    lines = assemble(name, proxy, tuning, Features(wait_lines=waiting.lines))
    protection = Protection(
        rules=tuple(lines.rules),
        lines=(
            *lines.options,
            lines.old_worker_rule,
            *default_server_lines(*tuning.checks, tuning.tolerance),
        ),
        is_checked=choices.is_checked,
        has_cookie=proxy.is_http and bool(proxy.find("cookie")) and not sticky.has_keyword(proxy, "dynamic"),
        kept=tuple(f"{line.directive} ({line.location})" for line in overriding_lines(proxy, choices)),
        lacks=() if proxy.is_http else (_NO_RETRIES,),
    )
    if not file.is_known and not proxy.has_defaults:
        return replace(
            protection, rules=waiting.lines, lines=(lines.old_worker_rule,), lacks=(_ONLY_SERVERS,)
        )
    default_servers = [line for line in proxy.effective_lines if line.words[0] == "default-server"]
    if not any(line.file for line in default_servers):
        return protection
    # `add server` must repeat the default-server options, and only this file is searched for them. So copy
    # the options from the other files into this file.
    repeated = " ".join(proxy.default_options)
    return replace(protection, lines=(f"default-server {repeated}", *protection.lines))


def _can_close_on_response(file: UserConfig) -> tuple[Proxy, ...]:
    """Return the HTTP frontends for which `IDLE_CLOSE` is safe, unless the operator has decided."""
    if file.hands_over_stick_table:
        return ()
    # Without a timeout, an idle client would keep an old worker for ever.
    return tuple(
        proxy
        for proxy in file.editable("frontend", "listen")
        if proxy.is_http and proxy.find("timeout", "client") and proxy.find(*IDLE_CLOSE) is None
    )


def _plan_waiting(proxies: Mapping[str, Proxy], config: RenderConfig, file: UserConfig) -> dict[str, Waiting]:
    waits = {name: config.wait_of(name) for name in proxies}
    for name, proxy in proxies.items():
        if waits[name] and not proxy.is_http:
            raise ConfigError(f"wait_for_server needs HTTP mode: set it to 'off' in [lb.backend.{name}]")
    return plan_waiting(file.editable(*BACKEND_SECTIONS), waits, file.all_sections, config.directory)


def _global_part(
    file: UserConfig, admin_socket: str, variables: Variables | None
) -> tuple[InsertionPoint, tuple[str, ...]]:
    """Return where to add lines to ``global``, and which. `admin_socket` is "" if no socket is needed."""
    point = file.global_insertion_point()
    # Without this limit, a server added at run time would wait a whole `inter` for its first check.
    has_limit = any(line.words[0] == "max-spread-checks" for line in file.global_lines())
    lines: tuple[str, ...] = () if has_limit else ("max-spread-checks 10ms",)
    if admin_socket and not _has_socket(file, admin_socket, variables):
        lines = (f"stats socket {admin_socket} mode 660 level admin expose-fd listeners", *lines)
    return (file.top(), ("global", *lines)) if point is None else (point, lines)


def _has_socket(file: UserConfig, path: str, variables: Variables | None) -> bool:
    """Return whether the operator's file defines the Runtime API socket at `path`.

    Raises:
        ConfigError: the socket is defined without ``level admin``.
    """
    for line in file.global_lines():
        if is_socket(line, path, variables):
            if ("level", "admin") in pairwise(map(unquoted, line.words)):
                return True
            raise ConfigError(
                f"{line.location}: the socket {path} does not accept admin commands: add 'level admin' "
                "to it, or choose another socket with --admin-socket"
            )
    return False
