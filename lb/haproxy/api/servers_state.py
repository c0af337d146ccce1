"""Servers as the running HAProxy sees them: the table ``show servers state``. Pure."""

from collections.abc import Iterable
from enum import StrEnum

from msgspec import Struct

from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.config.managed_block import has_marks, only_marked
from lb.haproxy.config.parser import (
    WITH_SERVERS,
    ServerAddress,
    ServerName,
    canonical_host,
    configured_servers,
    sections,
)
from lb.policy.health import Health

STATE_VERSION = "1"
_STOPPED = 0  # SRV_ST_STOPPED
_CHECK_CONFIGURED = 0x02  # CHK_ST_CONFIGURED
DRAINED_BY_COMMAND = 0x08  # SRV_ADMF_FDRAIN
MAINTENANCE_BY_COMMAND = 0x01  # SRV_ADMF_FMAINT
_DISABLED = 0x04  # SRV_ADMF_CMAINT
_BY_COMMAND = DRAINED_BY_COMMAND | MAINTENANCE_BY_COMMAND | _DISABLED
_UNRESOLVED = 0x20  # SRV_ADMF_RMAINT
_MAINTENANCE = 0x01 | 0x02 | 0x04 | 0x20 | 0x40  # forced, inherited, by configuration, resolution, host name


class AdminState(StrEnum):
    """The states that ``set server … state`` accepts."""

    READY = "ready"
    DRAIN = "drain"
    MAINT = "maint"


def _state(bits: int) -> AdminState | None:
    """Return what commands have made of a server, by its bits; None if it is `disabled` in the file."""
    if bits & MAINTENANCE_BY_COMMAND:
        return None if bits & _DISABLED else AdminState.MAINT
    return AdminState.DRAIN if bits & DRAINED_BY_COMMAND else AdminState.READY


_STATES = tuple(map(_state, range(_BY_COMMAND + 1)))


class ServerRow(Struct, frozen=True):
    """One line of ``show servers state``."""

    place: ServerAddress
    operation: int  # srv_op_state: 0 stopped, 1 starting, 2 running, 3 stopping softly
    admin_bits: int
    line: str
    check_result: int = 0  # 0: not checked yet
    check_bits: int = 0

    @property
    def health(self) -> Health:
        """The verdict of HAProxy's checks; a server that was not checked yet begins as running."""
        if self.operation == _STOPPED:
            return Health.DOWN
        if not self.check_bits & _CHECK_CONFIGURED:
            return Health.UNCHECKED
        return Health.UP if self.check_result else Health.UNKNOWN

    @property
    def is_serving(self) -> bool:
        """Whether it gets new requests."""
        return self.operation != _STOPPED and not self.is_drained and not self.is_in_maintenance

    @property
    def is_drained(self) -> bool:
        """Whether a command drained this server."""
        return bool(self.admin_bits & DRAINED_BY_COMMAND)

    @property
    def by_command(self) -> AdminState:
        """The state that a command has set."""
        if self.admin_bits & MAINTENANCE_BY_COMMAND:
            return AdminState.MAINT
        return AdminState.DRAIN if self.is_drained else AdminState.READY

    @property
    def is_unresolved(self) -> bool:
        """Whether it is stopped because its name had no address; a new worker looks it up again."""
        return bool(self.admin_bits & _UNRESOLVED)

    @property
    def is_in_maintenance(self) -> bool:
        """Whether the server takes no traffic at all, for any reason except its checks."""
        return bool(self.admin_bits & _MAINTENANCE)


def parse_servers(table: str) -> tuple[ServerRow, ...]:
    """Read the answer to ``show servers state``.

    Raises:
        HAProxyError: it is not version 1 of that table.
    """
    lines = table.strip().splitlines()
    if len(lines) < 2 or lines[0] != STATE_VERSION or not lines[1].startswith("# "):
        raise HAProxyError(f"haproxy's answer to 'show servers state' is not a table: {table[:80]!r}")
    columns = lines[1][2:].split(" ")
    return tuple(_parse_row(columns, line) for line in lines[2:] if line.strip())


def commanded_states(table: str) -> dict[ServerName, AdminState | None]:
    """Return the state that commands have given to each server, None if it is `disabled` in the file.

    Reads nothing else of the table, as this happens every second, also with a thousand servers.

    Raises:
        HAProxyError: `table` is not an answer to ``show servers state``.
    """
    lines = table.strip().splitlines()
    if lines[:1] != [STATE_VERSION]:
        raise HAProxyError(f"haproxy's answer to 'show servers state' is not a table: {table[:80]!r}")
    found = {}
    try:
        for line in lines[2:]:
            _, backend, _, server, _, _, bits, _ = line.split(" ", 7)
            found[ServerName(backend, server)] = _STATES[int(bits) & _BY_COMMAND]
    except ValueError as error:
        raise HAProxyError(f"haproxy's table of servers has an invalid line: {line!r}") from error
    return found


def comparable(
    content: bytes, rows: Iterable[ServerRow]
) -> tuple[tuple[ServerAddress, ...], tuple[ServerRow, ...]]:
    """Return the servers that `content` and `rows` must agree on: in a person's file, only ours.

    Other backends are in other files of the same HAProxy.
    """
    if not has_marks(content):
        backends = {section.name for section in sections(content) if section.keyword in WITH_SERVERS}
        return configured_servers(content), tuple(r for r in rows if r.place.name.backend in backends)
    ours = configured_servers(only_marked(content))
    names = {place.name for place in ours}
    return ours, tuple(row for row in rows if row.place.name in names)


def difference(expected: Iterable[ServerAddress], rows: Iterable[ServerRow]) -> str:
    """Return the difference between running and expected servers in words, "" if there is none."""
    running = {row.place.name: row.place for row in rows}
    configured = {place.name: place for place in expected}
    missing = [str(name) for name in configured if name not in running]
    surplus = [str(name) for name in running if name not in configured]
    moved = [
        str(name)
        for name, place in configured.items()
        if name in running and place.host is not None and running[name] != place
    ]
    parts = (("missing", missing), ("not in the file", surplus), ("elsewhere", moved))
    return "; ".join(f"{words}: {', '.join(sorted(names)[:5])}" for words, names in parts if names)


def _parse_row(columns: list[str], line: str) -> ServerRow:
    row = dict(zip(columns, line.split(" "), strict=False))
    try:
        name = ServerName(row["be_name"], row["srv_name"])
        place = ServerAddress(name, canonical_host(row["srv_addr"]), int(row["srv_port"]))
        bits = (int(row["srv_op_state"]), int(row["srv_admin_state"]))
        check = (int(row["srv_check_result"]), int(row["srv_check_state"]))
        return ServerRow(place, *bits, line, *check)
    except (KeyError, ValueError) as error:
        raise HAProxyError(f"haproxy's table of servers has an invalid line: {line!r}") from error
