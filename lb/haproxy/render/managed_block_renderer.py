"""Turns a plan into a person's haproxy.cfg: his lines, byte for byte, and marked ones with the servers.

The same file, settings and plan give the same bytes. `lb.haproxy.config.managed_block` says what a marked
part looks like, `lb.haproxy.render.resilience_defaults` what it contains besides servers.
"""

from collections.abc import Mapping, Sequence
from itertools import pairwise

from msgspec.structs import replace

from gossip.errors import ConfigError
from lb.haproxy.config.bind import Variables
from lb.haproxy.config.includes import FileSet
from lb.haproxy.config.managed_block import (
    STATE_KEYWORDS,
    marked,
    only_marked,
    owned_above,
    with_gaps,
    with_marked,
    without_marked,
)
from lb.haproxy.config.parser import (
    BLANK_DIGEST,
    DIGEST_VARIABLE,
    MARKS_VARIABLE,
    ServerAddress,
    configured_servers,
    count_digests,
    set_digest,
    unquoted,
)
from lb.haproxy.config.user_config import InsertionPoint, Proxy, UserConfig, is_socket
from lb.haproxy.render.renderer import RenderConfig, Rendered
from lb.haproxy.render.resilience_defaults import Protection, missing_global_lines, protect
from lb.haproxy.render.verify_output import inspect
from lb.policy.plan import Backend, Plan, Server


class MarkedRenderer:
    """A person's file, ready to take servers.

    Raises:
        ConfigError: one of `backends` is not in it, or its lines and ours exclude each other.
    """

    __slots__ = (
        "_above",
        "_global",
        "_has_weights",
        "_state",
        "_variable",
        "base",
        "file",
        "protections",
        "proxies",
        "servers",
    )

    def __init__(
        self,
        content: bytes,
        backends: Sequence[str],
        config: RenderConfig,
        *,
        files: FileSet = FileSet(),  # noqa: B008 - frozen
        variable: str = MARKS_VARIABLE,
        has_weights: bool = False,
    ) -> None:
        """Read `content`, with or without marked lines; HAProxy reads `files` together with it.

        `variable` gets the digest. If not `has_weights`, servers have the owner's weight, as his own ones do.
        """
        self.base = without_marked(content)
        if count_digests(self.base):
            raise ConfigError(
                f"it has a line 'setenv {DIGEST_VARIABLE}', which is for files of gossip-lb: remove it"
            )
        self.file = file = UserConfig(with_gaps(content), files)
        self._above = owned_above(content)
        self.proxies: Mapping[str, Proxy] = {name: file.proxy(name) for name in backends}
        self.protections: Mapping[str, Protection] = {
            name: _protect(proxy, config) for name, proxy in self.proxies.items()
        }
        self.servers: tuple[ServerAddress, ...] = tuple(
            place for place in configured_servers(self.base) if place.name.backend in self.proxies
        )
        # HAProxy warns about each server that is down in the state file: it would refuse to start.
        state = () if file.is_strict else zip(STATE_KEYWORDS, ("local", config.state_file), strict=True)
        self._state = tuple(map(" ".join, state))
        self._variable = variable
        self._has_weights = has_weights
        # Two sockets of one path are none, and a file without `global` may be one of several.
        is_part = variable == MARKS_VARIABLE and file.global_place() is None and not file.is_known
        self._global = _global_part(file, "" if is_part else config.admin_socket, files.variables)

    def render(self, plan: Plan) -> Rendered:
        """Return the owner's file with the servers of `plan`.

        Raises:
            ConfigError: its last line is cut off.
        """
        place, lines = self._global
        parts = {
            self._above[place.above]: marked(
                (*lines, f"setenv {self._variable} {BLANK_DIGEST}"), place.indent
            )
        }
        for backend in self._listed(plan).backends:
            proxy, protection = self.proxies[backend.name], self.protections[backend.name]
            servers = [self._line(server, protection) for server in backend.servers]
            end = (*protection.lines, *self._state, *servers)
            if proxy.rules == proxy.end:
                end = (*protection.rules, *end)
            else:
                parts[self._above[proxy.rules.above]] = marked(protection.rules, proxy.rules.indent)
            parts[self._above[proxy.end.above]] = marked(end, proxy.end.indent)
        content, digest = set_digest(with_marked(self.base, parts))
        return Rendered(content, digest, plan.digest)

    def inspect(self, content: bytes, plan: Plan) -> tuple[str, ...]:
        """Return what speaks against the marked lines of `content`; the others are the owner's business."""
        if without_marked(content) != self.base:
            return ("the owner's lines differ from his file",)
        reference = only_marked(self.render(plan.emptied()).content)
        return inspect(only_marked(content), reference, self._listed(plan))

    def _listed(self, plan: Plan) -> Plan:
        """Return `plan` without the servers for which the owner has a line."""
        own = {(place.name.backend, place.host, place.port) for place in self.servers}
        return Plan(
            tuple(
                Backend(b.name, tuple(s for s in b.servers if (s.backend, s.host, s.port) not in own))
                for b in plan.backends
            )
        )

    def _line(self, server: Server, protection: Protection) -> str:
        weight = f" weight {server.weight}" if self._has_weights else ""
        cookie = f" cookie {server.name}" if protection.has_cookie else ""
        check = " check" if protection.is_checked else ""
        return f"server {server.name} {server.address} id {server.id}{weight}{check}{cookie}"


def _protect(proxy: Proxy, config: RenderConfig) -> Protection:
    """Return what the backend gets: nothing that could replace what its owner says in another file."""
    protection = protect(proxy, retry_non_idempotent=config.retry_non_idempotent)
    if not proxy.is_known:
        lack = "it has no defaults, and haproxy, which may read others, does not run: only servers are added"
        steering = tuple(line for line in protection.lines if line.startswith("use-server"))
        return replace(protection, rules=(), lines=steering, lacks=(lack,))
    said = [line for line in proxy.said if line.words[0] == "default-server"]
    if not any(line.file for line in said):
        return protection
    # Commands that add servers repeat what the file says by default, and can only look into this one.
    repeated = " ".join(word for line in said for word in line.words[1:])
    return replace(protection, lines=(f"default-server {repeated}", *protection.lines))


def _global_part(
    file: UserConfig, admin_socket: str, variables: Variables | None
) -> tuple[InsertionPoint, tuple[str, ...]]:
    """Return what ``global`` lacks, and where to add it; `admin_socket` is "" if it needs none."""
    place = file.global_place()
    is_there = not admin_socket or _has_socket(file, admin_socket, variables)
    lines: tuple[str, ...] = () if is_there else (_socket_line(admin_socket),)
    lines = (*lines, *missing_global_lines(file))
    return (file.top(), ("global", *lines)) if place is None else (place, lines)


def _socket_line(path: str) -> str:
    return f"stats socket {path} mode 660 level admin expose-fd listeners"


def _has_socket(file: UserConfig, path: str, variables: Variables | None) -> bool:
    """Return whether the owner's file has the socket for commands.

    Raises:
        ConfigError: it is there, and does not take all commands.
    """
    for line in file.global_lines():
        if is_socket(line, path, variables):
            if ("level", "admin") in pairwise(map(unquoted, line.words)):
                return True
            raise ConfigError(
                f"{line.place}: the socket {path} does not take all commands: add 'level admin' to it, "
                "or give gossip-lb another one with --admin-socket"
            )
    return False
