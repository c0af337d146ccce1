"""Reads the worker's servers with ``show servers state``, and asks only for the backends that matter.

The whole table is expensive for HAProxy to print and for gossip-lb to parse. `TableReader` therefore keeps
the last table. A *partial read* asks for the backends that the caller is about to act on, and for those that
gossip-lb's own commands have changed since. The other backends are taken from the last table, so a change
that another process has made in them shows only after the next *full read*. A partial read becomes a full
read if the worker has been replaced, or if a command has failed.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cached_property
from itertools import chain

from msgspec import Struct
from msgspec.structs import replace

from lb.haproxy.api.command_socket import CommandSocket, HAProxyError
from lb.haproxy.api.show_servers import (
    STATE_VERSION,
    AdminState,
    Fields,
    admin_state,
    has_check,
    is_serving,
    parse_rows,
)
from lb.haproxy.config.parser import WAIT_NAME, ServerAddress, canonical_host
from lb.policy.validation import is_safe_name
from lb.policy.view import ServerName, WorkerIdentity
from lb.system.offload import offload, servers_in

COMMAND = "show servers state"
TABLE_TIMEOUT = 5.0
"""Seconds to wait for ``show servers state``, which was measured at 1.1 to 1.6 s with 1,000 servers."""
MAX_PARTIAL_BACKENDS = 32
"""A read of more backends is a full read, so that the command line stays short."""

_FIXED_REUSE = re.compile(r"^Version: 3\.0\.(1[1-9]|[2-9]\d)", re.MULTILINE)  # has HAProxy's commit 5fda64e87
_HEADER = re.compile(rf"\n{STATE_VERSION}\n# be_id .*\n")
_BACKEND_ROWS = re.compile(r"(\d+ ([^ \n]+) ).*\n(?:\1.*\n)*")
_STABLE_COLUMNS = re.compile(r"\d+ [^ ]+ \d+ ([^ ]+) ([^ ]+) \d+ (\d+) " + "[^ ]+ " * 11 + r"(\d+) .*\n")
"""Captures a row's name, host, admin state and port. Health checks and the clock change the other columns."""


class _Backend(Struct, frozen=True):
    """The rows of one backend. `stable` has the columns from which `addresses` and `states` were parsed."""

    text: str
    stable: str
    addresses: Mapping[ServerName, ServerAddress]
    states: Mapping[ServerName, AdminState | None]
    not_ready: Mapping[ServerName, AdminState]


class ServerTable:
    """The servers of one worker. `asked` are the backends of a partial read, or None for a full read."""

    def __init__(self, head: str, backends: Mapping[str, _Backend], asked: Collection[str] | None) -> None:
        """`head` is the worker's response to ``show info`` and to any `digest_command`."""
        self.worker = parse_identity(head)
        self.version = parse_version(head)
        self._head = head
        self.backends = backends  # only those that have servers
        self._asked = asked

    def digest(self, variable: str) -> str | None:
        """Return the digest in `variable`, or None if the worker has none or the read did not ask for it."""
        return parse_digest(self._head, variable)

    def loaded_digest(self, variable: str) -> str | None:
        """Return the digest of the file that the worker has loaded, whatever updates have followed."""
        found = re.search(rf"^{variable}=(.*)", self._head, re.MULTILINE)
        return None if found is None else found[1]

    @property
    def clients(self) -> int:
        """The number of client connections."""
        found = re.search(r"^CurrConns: (\d+)", self._head, re.MULTILINE)
        return 0 if found is None else int(found[1])

    @property
    def reuses_moved_connections(self) -> bool:
        """Whether a connection that is busy during ``set server … addr`` gets further requests."""
        return self.version < (3, 2) and not _FIXED_REUSE.search(self._head)

    def is_current(self, backends: Iterable[str]) -> bool:
        """Return whether the read that returned this table asked the worker about all `backends`."""
        return self._asked is None or all(backend in self._asked for backend in backends)

    @cached_property
    def addresses(self) -> Mapping[ServerName, ServerAddress]:
        """The address of each server."""
        found: dict[ServerName, ServerAddress] = {}
        for backend in self.backends.values():
            found.update(backend.addresses)
        return found

    @cached_property
    def states(self) -> Mapping[ServerName, AdminState | None]:
        """The admin state of each server, or None for a server that is ``disabled`` in haproxy.cfg."""
        found: dict[ServerName, AdminState | None] = {}
        for backend in self.backends.values():
            found.update(backend.states)
        return found

    @cached_property
    def not_ready(self) -> Mapping[ServerName, AdminState]:
        """The servers that a command has drained or put into maintenance."""
        return {name: state for each in self.backends.values() for name, state in each.not_ready.items()}

    def serving(self, backend: str) -> set[ServerName]:
        """Return the servers of `backend` that are running, and neither drained nor in maintenance.

        Their health is as old as the last read of that backend.
        """
        return {address.name for address, fields in self._rows(backend) if is_serving(fields)}

    def checked(self, backend: str) -> set[ServerName]:
        """Return the servers of `backend` that have a health check."""
        return {address.name for address, fields in self._rows(backend) if has_check(fields)}

    def _rows(self, backend: str) -> Iterator[tuple[ServerAddress, Fields]]:
        return parse_rows(self.backends[backend].text.splitlines() if backend in self.backends else ())


class TableReader:
    """Reads the servers of the worker at `socket`. Any task may call any method at any time."""

    __slots__ = ("_events", "_socket", "_stale", "_table")

    def __init__(self, socket: CommandSocket) -> None:
        self._socket = socket
        self._table: ServerTable | None = None
        self._stale: frozenset[str] = frozenset()  # the backends in which `_table` is known to be outdated
        self._events = 0  # counts finished reads and commands, to detect a read that overlaps with either

    @contextmanager
    def changing(self, servers: Iterable[ServerName]) -> Iterator[None]:
        """Wrap commands that add, move or delete `servers`, or that set their admin states."""
        backends = {name.backend for name in servers}
        try:
            yield
        except BaseException:
            self._note_stale(None)
            raise
        if backends:
            self._note_stale(backends)

    async def read(
        self, backends: Collection[str] | None = None, variables: Sequence[str] = ()
    ) -> ServerTable:
        """Return the worker's servers, and the digests in `variables`.

        Only `backends` are certain to be read anew. None stands for all. Everything is read in one request,
        because after a reload a different worker could receive a second request.

        Raises:
            HAProxyError: the worker does not respond, or the response is invalid.
        """
        last, events = self._table, self._events
        asked = self._backends_to_ask(backends)
        commands = [COMMAND] if asked is None else [f"{COMMAND} {backend}" for backend in asked]
        timeout = max(TABLE_TIMEOUT, self._socket.timeout) if commands else None
        line = ";".join(("show info", *map(digest_command, variables), *commands))
        response = await self._socket.ask(line, timeout)
        head, *tables = _HEADER.split(response)
        worker = parse_identity(head)
        known = last.backends if last is not None and last.worker == worker else None
        if asked is not None and (known is None or len(tables) != len(asked)):
            return await self.read(None, variables)  # it is a new worker, or it lacks one of the backends
        if len(tables) != len(commands):
            raise HAProxyError(f"haproxy's response to '{COMMAND}' is not a table: {response[-80:]!r}")
        fresh = await offload(servers_in(response), _parse_backends, tables, known or {})
        kept = {} if asked is None or known is None else {b: known[b] for b in known if b not in asked}
        table = ServerTable(head, kept | fresh, asked)
        if commands and events == self._events:
            self._table, self._stale, self._events = table, frozenset(), events + 1
        elif commands:  # it is unknown whether this response or the other event is newer
            self._note_stale(asked)
        return table

    def _backends_to_ask(self, backends: Collection[str] | None) -> list[str] | None:
        """Return the backends of a partial read, or None if a full read is needed."""
        if backends is None or self._table is None:
            return None
        asked = sorted(self._stale.union(backends))
        return asked if len(asked) <= MAX_PARTIAL_BACKENDS and all(map(is_safe_name, asked)) else None

    def _note_stale(self, backends: Iterable[str] | None) -> None:
        self._events += 1
        if backends is None:
            self._table = None
        else:
            self._stale = self._stale.union(backends)


def parse_identity(response: str) -> WorkerIdentity:
    """Return the worker's identity in a response to ``show info``.

    Raises:
        HAProxyError: the response contains no pid.
    """
    fields = dict(line.split(": ", 1) for line in response.splitlines() if ": " in line)
    try:
        return WorkerIdentity(int(fields["Pid"]), int(fields.get("Start_time_sec", 0)))
    except (KeyError, ValueError) as error:
        raise HAProxyError(f"haproxy's response to 'show info' contains no pid: {response[:80]!r}") from error


def parse_number(response: str, name: str) -> int | None:
    """Return a number in a response to ``show info``, or None if this version of HAProxy lacks it."""
    found = re.search(rf"^{name}: (\d+)$", response, re.MULTILINE)
    return None if found is None else int(found[1])


def parse_maxconn(response: str) -> int | None:
    """Return the global ``maxconn`` with which a worker has started, from its response to ``show info``."""
    return parse_number(response, "Hard_maxconn")


def parse_version(response: str) -> tuple[int, int]:
    """Return the version in a response to ``show info``, or (0, 0) if it has none."""
    found = re.search(r"^Version: (\d+)\.(\d+)", response, re.MULTILINE)
    return (0, 0) if found is None else (int(found[1]), int(found[2]))


def digest_command(variable: str) -> str:
    """Return the command that asks for the configuration digest in `variable`."""
    return f"get var proc.{variable};show env {variable}"


def parse_digest(response: str, variable: str) -> str | None:
    """Return the digest in a response to `digest_command`, or None if `variable` is not set."""
    # The environment variable holds the digest of the file that the worker loaded. The process variable
    # is set by later runtime updates, so it takes precedence.
    found = re.search(rf"^proc\.{variable}: .*<(\w+)>|^{variable}=(.*)", response, re.MULTILINE)
    return None if found is None else found[1] or found[2]


def _parse_backends(tables: Iterable[str], known: Mapping[str, _Backend]) -> dict[str, _Backend]:
    found = {}
    for table in tables:
        at = 0
        while (rows := _BACKEND_ROWS.match(table, at)) is not None:
            found[rows[2]], at = _parse_backend(rows[2], rows[0], known.get(rows[2])), rows.end()
        if table[at:].strip():
            raise HAProxyError(f"haproxy's server state table has an invalid line: {table[at : at + 80]!r}")
    return found


def _parse_backend(backend: str, text: str, previous: _Backend | None) -> _Backend:
    columns = _STABLE_COLUMNS.findall(text)
    if len(columns) != text.count("\n"):
        raise HAProxyError(f"haproxy's server state table has an invalid line in backend {backend}")
    stable = " ".join(chain.from_iterable(columns))
    if previous is not None and previous.stable == stable:
        return replace(previous, text=text)
    addresses, states = {}, {}
    for server, host, bits, port in columns:
        if server == WAIT_NAME:
            continue
        name = ServerName(backend, server)
        addresses[name] = ServerAddress(name, canonical_host(host), int(port))
        states[name] = admin_state(int(bits))
    not_ready = {name: state for name, state in states.items() if state and state is not AdminState.READY}
    return _Backend(text, stable, addresses, states, not_ready)
