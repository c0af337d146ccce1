"""Changes of a running worker's servers, as commands of HAProxy's runtime API. Pure.

A server that is added starts in maintenance and unchecked, ignores ``default-server`` (so every option is
given again), and would take traffic before its first check. So it is made ready and marked down in the same
line: its check then admits it. The global ``max-spread-checks`` makes that first check run promptly.
"""

import re
from collections.abc import Collection, Container, Iterator
from itertools import pairwise

from msgspec import Struct
from msgspec.structs import replace

from gossip.errors import LocalProtocolError
from gossip.host_port import host_port
from lb.haproxy.api.servers_state import AdminState
from lb.haproxy.config.parser import ServerAddress, ServerName
from lb.policy.validation import is_clean, is_server_name

PLAIN = re.compile(r"[A-Za-z0-9_.:/@+%,=*()\[\]-]+")
"""A word that means the same in a file and in a command."""
_OURS = ("pool-purge-delay", "5s", "pool-max-conn", "-1")
"""HAProxy's own defaults, which it omits for added servers. Without them, no connection would be reused."""
_EXPECTED = re.compile(
    r"New server registered\.|((IP|port) changed from|no need to change|nothing changed).*"
)


Version = tuple[int, int]
"""Of HAProxy, as (2, 6)."""


class NewServer(Struct, frozen=True):
    """A server to add: its place, its options as words of a ``server`` line, and its state."""

    place: ServerAddress
    options: tuple[str, ...]
    state: AdminState = AdminState.READY


class ServerChange(Struct, frozen=True):
    """What has to be done to a worker's servers."""

    added: tuple[NewServer, ...] = ()
    removed: tuple[ServerName, ...] = ()
    moved: tuple[ServerAddress, ...] = ()
    weighted: tuple[tuple[ServerName, int], ...] = ()
    with_cookies: frozenset[str] = frozenset()  # backends in which HAProxy makes the cookies of servers


def commands(change: ServerChange, serving: Container[str]) -> Iterator[str]:
    """Yield one line for each server that is added, moved or gets another weight.

    In a backend that is not among `serving`, requests fail anyway: a new server gets them at once.

    Raises:
        LocalProtocolError: a word is unsafe in a command.
    """
    for new in change.added:
        name = checked(new.place.name)
        if not all(map(PLAIN.fullmatch, new.options)):
            raise LocalProtocolError(f"options of server {name} must not reach a command: {new.options}")
        options = " ".join((*_OURS, *new.options))
        line = f"add server {name} {_address(new.place)} {options}"
        # 2.6 gives a new server no cookie until it is told again that the backend has them.
        line += (
            f";enable dynamic-cookie backend {name.backend}" if name.backend in change.with_cookies else ""
        )
        line += f";enable health {name}" if "check" in new.options else ""
        line += f";{_enable_agent(name)}" if "agent-check" in new.options else ""
        line += f";set server {name} state {new.state}"
        must_wait = "check" in new.options and new.state is AdminState.READY and name.backend in serving
        yield f"{line};set server {name} health down" if must_wait else line
    for backend in sorted(change.with_cookies - {new.place.name.backend for new in change.added}):
        yield f"enable dynamic-cookie backend {backend}"  # an interrupted line may have omitted it
    for place in change.moved:
        yield f"set server {checked(place.name)} addr {place.host} port {place.port}"
    for name, weight in change.weighted:
        yield f"set server {checked(name)} weight {weight}"


def enable_checks(name: ServerName) -> str:
    """Return the line that starts a server's checks. HAProxy rejects the parts that are not configured."""
    return f"enable health {checked(name)};{_enable_agent(name)}"


def _enable_agent(name: ServerName) -> str:
    # HAProxy 2.6 starts the agent of an added server as down, and a reply with only a weight leaves it down.
    return f"enable agent {name};set server {name} agent up"


def without_adding(returning: Collection[NewServer], change: ServerChange) -> ServerChange:
    """Return `change` for a worker that still has the servers `returning`, which open connections keep there.

    Only place, weight and state can differ from when they left: for anything else the worker was reloaded.
    """
    names = {new.place.name for new in returning}
    weights = [
        (new.place.name, int(value))
        for new in returning
        for word, value in pairwise(new.options)
        if word == "weight"
    ]
    return replace(
        change,
        added=tuple(new for new in change.added if new.place.name not in names),
        moved=(*change.moved, *(new.place for new in returning)),
        weighted=(*change.weighted, *weights),
    )


def deletion(name: ServerName) -> str:
    """Return the line that deletes a server without connections; one that has some stays drained."""
    return f"set server {checked(name)} state maint;del server {name};set server {name} state drain"


def cut(name: ServerName) -> str:
    """Return the line that ends all requests and connections of clients at a server."""
    return f"shutdown sessions server {checked(name)}"


def complaint(answer: str) -> str:
    """Return the first line of an answer that is not one of success, "" if there is none."""
    lines = [line.strip() for line in answer.splitlines()]
    return next((line for line in lines if line and not _EXPECTED.fullmatch(line)), "")


def checked(name: ServerName) -> ServerName:
    """Return `name` if it is safe in a command: a ``;`` in it would begin a second one.

    Raises:
        LocalProtocolError: it is not.
    """
    if not (is_clean(name.backend) and is_server_name(name.server)):
        raise LocalProtocolError(f"server name {str(name)!r} must not reach a command")
    return name


def _address(place: ServerAddress) -> str:
    return host_port(str(place.host), place.port)
