"""Builds the Runtime API commands that change the servers of a running worker. No I/O.

``add server`` differs from a ``server`` line in haproxy.cfg in three ways:

- It ignores ``default-server``, so every option has to be repeated in the command.
- The new server starts in maintenance, with its checks disabled.
- Once it is set to ``ready``, the server would receive traffic before its first health check.

One command line therefore adds the server, enables its checks, sets it to ``ready`` and marks it DOWN. The
health check then puts the server into rotation. The global setting ``max-spread-checks`` makes the first
check run promptly.
"""

import re
from collections.abc import Collection, Container, Iterator

from msgspec import Struct
from msgspec.structs import replace

from gossip.errors import LocalProtocolError
from gossip.text.host_port import host_port
from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.config.parser import ServerAddress
from lb.haproxy.config.proxy import HAPROXY_DEFAULT_WEIGHT, written_weight
from lb.policy.validation import is_safe_name, is_server_name
from lb.policy.view import ServerName

SAFE_TOKEN = re.compile(r"[A-Za-z0-9_.:/@+%,=*()\[\]-]+")
"""Matches a token that has the same meaning in haproxy.cfg and in a Runtime API command."""
_POOL_DEFAULTS = ("pool-purge-delay", "5s", "pool-max-conn", "-1")
"""HAProxy's own defaults, which it does not apply to added servers. Connection reuse depends on them."""
_SUCCESS_MESSAGE = re.compile(
    r"New server registered\.|((IP|port) changed from|no need to change|nothing changed).*"
)


Version = tuple[int, int]
"""An HAProxy version as (major, minor), such as (2, 6)."""


class NewServer(Struct, frozen=True):
    """A server to add: its address, the option tokens of its ``server`` line, and its admin state."""

    address: ServerAddress
    options: tuple[str, ...]
    state: AdminState = AdminState.READY


class ServerChange(Struct, frozen=True):
    """The changes to apply to a worker's servers. `moved` are the servers with a new address."""

    added: tuple[NewServer, ...] = ()
    removed: tuple[ServerName, ...] = ()
    moved: tuple[ServerAddress, ...] = ()
    weighted: tuple[tuple[ServerName, int], ...] = ()
    dynamic_cookie_backends: frozenset[str] = frozenset()  # the backends that use dynamic cookies
    waiting_backends: frozenset[str] = frozenset()  # their requests can wait for a first health check

    @property
    def servers(self) -> list[ServerName]:
        """The names of all servers that change."""
        addresses = (*(new.address for new in self.added), *self.moved)
        return [*(each.name for each in addresses), *self.removed, *(name for name, _ in self.weighted)]


def commands(change: ServerChange, serving: Container[str]) -> Iterator[str]:
    """Yield one command line for each server that is added or gets a new address or weight.

    `serving` names the backends that have a server in rotation. In any other backend all requests fail
    anyway, so a new server receives traffic immediately, without waiting for its first health check.

    Raises:
        LocalProtocolError: a name or an option is not safe to use in a command.
    """
    for new in change.added:
        name = require_safe_name(new.address.name)
        if not all(map(SAFE_TOKEN.fullmatch, new.options)):
            raise LocalProtocolError(
                f"options of server {name} are not safe to use in a command: {new.options}"
            )
        options = " ".join((*_POOL_DEFAULTS, *new.options))
        line = f"add server {name} {host_port(str(new.address.host), new.address.port)} {options}"
        # HAProxy 2.6 generates a cookie for a new server only when dynamic cookies are enabled again.
        if name.backend in change.dynamic_cookie_backends:
            line += f";enable dynamic-cookie backend {name.backend}"
        yield f"{line};{start_command(new, change, serving)}"
    with_new_servers = {new.address.name.backend for new in change.added}
    for backend in sorted(change.dynamic_cookie_backends - with_new_servers):
        yield f"enable dynamic-cookie backend {backend}"  # an interrupted line may have omitted it
    for moved in change.moved:
        yield f"set server {require_safe_name(moved.name)} addr {moved.host} port {moved.port}"
    for name, weight in change.weighted:
        yield f"set server {require_safe_name(name)} weight {weight}"


def start_command(new: NewServer, change: ServerChange, serving: Container[str]) -> str:
    """Return the line that ends the maintenance of a server that `change` adds. See `commands`."""
    name = require_safe_name(new.address.name)
    line = f"enable health {name};" if "check" in new.options else ""
    line += f"{_enable_agent(name)};" if "agent-check" in new.options else ""
    line += f"set server {name} state {new.state}"
    has_time = name.backend in serving or name.backend in change.waiting_backends
    waits_for_check = "check" in new.options and new.state is AdminState.READY and has_time
    return f"{line};set server {name} health down" if waits_for_check else line


def enable_checks(name: ServerName) -> str:
    """Return the line that starts a server's checks. HAProxy rejects the parts that are not configured."""
    return f"enable health {require_safe_name(name)};{_enable_agent(name)}"


def _enable_agent(name: ServerName) -> str:
    # HAProxy 2.6 starts the agent of an added server as down, and a reply with only a weight leaves it down.
    return f"enable agent {name};set server {name} agent up"


def update_instead_of_add(readded: Collection[NewServer], change: ServerChange) -> ServerChange:
    """Return `change` with address and weight updates in place of ``add server`` for `readded` servers.

    These servers were removed earlier, but the worker still has them because something refers to them. Only
    their address, weight and state can have changed since then: any other change causes a reload.
    """
    names = {new.address.name for new in readded}
    written = {new.address.name: written_weight(new.options) for new in readded}
    weights = [(name, HAPROXY_DEFAULT_WEIGHT if each is None else each) for name, each in written.items()]
    return replace(
        change,
        added=tuple(new for new in change.added if new.address.name not in names),
        moved=(*change.moved, *(new.address for new in readded)),
        weighted=(*change.weighted, *weights),
    )


def first_error(response: str) -> str:
    """Return the first line of `response` that is not a success message, or "" if there is no such line."""
    lines = [line.strip() for line in response.splitlines()]
    return next((line for line in lines if line and not _SUCCESS_MESSAGE.fullmatch(line)), "")


def require_safe_name(name: ServerName) -> ServerName:
    """Return `name` after checking that it is safe in a command, where a ``;`` would start a second command.

    Raises:
        LocalProtocolError: the name is not safe.
    """
    if not (is_safe_name(name.backend) and is_server_name(name.server)):
        raise LocalProtocolError(f"server name {str(name)!r} is not safe to use in a command")
    return name
