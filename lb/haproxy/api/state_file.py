"""Builds the server state file that carries runtime state from the old worker to the new one. No I/O.

The file should carry only what the new worker cannot read from its configuration: the states and weights that
were set through the Runtime API, and which servers are DOWN.

The unfiltered output of ``show servers state`` is not suitable, because HAProxy lets it override the new
configuration. It would restore the old port of a server whose address has changed (HAProxy issues 1412, 2103
and 2506), the old TLS setting, the old check port, and an outdated weight. A server could also stay DOWN
forever after the operator has removed the health check that marked it DOWN.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import pairwise

from lb.haproxy.api.servers_state import (
    DRAINED_BY_COMMAND,
    MAINTENANCE_BY_COMMAND,
    STATE_VERSION,
    AdminState,
    ServerRow,
    parse_servers,
)
from lb.haproxy.config.parser import (
    BACKEND_SECTIONS,
    DEFAULT_WEIGHT,
    ServerAddress,
    ServerName,
    configured_servers,
    sections,
    unquoted,
)

EMPTY_STATE = f"{STATE_VERSION}\n".encode()
COLUMNS = (
    *("be_id", "be_name", "srv_id", "srv_name", "srv_addr", "srv_op_state", "srv_admin_state", "srv_uweight"),
    *(
        "srv_iweight",
        "srv_time_since_last_change",
        "srv_check_status",
        "srv_check_result",
        "srv_check_health",
    ),
    *("srv_check_state", "srv_agent_state", "bk_f_forced_id", "srv_f_forced_id", "srv_fqdn", "srv_port"),
    "srvrecord",
)
"""The columns that HAProxy requires. The later, optional columns would override the new configuration."""
_UNCHECKED = {"srv_op_state": "2", "srv_check_status": "1", "srv_check_result": "0"}
"""The fields for a server that is running and has not been checked yet.

The check status must not be 0, which means "no check". HAProxy would then ignore the server's checks.
"""


class _ServerSettings:
    """The settings that a configuration gives to each of its servers."""

    __slots__ = ("_backend_lines", "_defaults", "_servers")

    def __init__(self, content: bytes) -> None:
        self._servers: dict[ServerName, tuple[str, ...]] = {}
        self._backend_lines: dict[str, list[tuple[str, ...]]] = {}  # the other lines of each backend
        self._defaults: list[tuple[str, ...]] = []
        for section in sections(content):
            others = [] if section.keyword in BACKEND_SECTIONS else self._defaults
            for line in section.lines:
                if section.keyword in BACKEND_SECTIONS and line.words[0] == "server" and len(line.words) > 2:
                    self._servers[ServerName(section.name, unquoted(line.words[1]))] = line.words[2:]
                elif section.keyword in (*BACKEND_SECTIONS, "defaults"):
                    others.append(line.words)
            if section.keyword in BACKEND_SECTIONS:
                self._backend_lines[section.name] = others

    def weight(self, name: ServerName) -> str | None:
        """Return the weight in the server's ``server`` line, or None if the line has no weight."""
        words = self._servers.get(name, ())
        return next((value for word, value in pairwise(words) if word == "weight"), None)

    def health_settings(self, name: ServerName) -> Iterator[object]:
        """Yield every setting that can affect whether the server is UP, following ``track`` options.

        The weight is left out, because it does not affect health.
        """
        yield self._defaults
        seen: set[ServerName] = set()
        current: ServerName | None = name
        while current is not None and current not in seen:
            seen.add(current)
            words = self._servers.get(current, ())
            weight_index = words.index("weight") if "weight" in words else len(words)
            yield self._backend_lines.get(current.backend)
            yield (*words[:weight_index], *words[weight_index + 2 :])
            tracked = next((value for word, value in pairwise(words) if word == "track"), "")
            backend, _, server = tracked.rpartition("/")
            current = ServerName(backend or current.backend, server) if tracked else None


def build_state_file(table: str, content: bytes, before: bytes | None) -> bytes:
    """Return the state file for a new worker that will load `content`.

    `table` is the old worker's response to ``show servers state``, and `before` is the old worker's
    configuration. Servers whose address has changed are left out. If `before` is None (unknown), all servers
    start as running.

    Raises:
        HAProxyError: `table` is not a response to ``show servers state``.
    """
    wanted = set(configured_servers(content))
    old, new = (None if before is None else _ServerSettings(before)), _ServerSettings(content)
    lines: list[str] = []
    for row in parse_servers(table):
        name = row.address.name
        is_named = ServerAddress(name, None, row.address.port) in wanted  # configured by host name
        if not row.is_unresolved and (is_named or row.address in wanted):
            fields = _parse_fields(row) | {"srv_fqdn": "-"} | ({"srv_addr": "-"} if is_named else {})
            if (
                old is None
                or row.is_in_maintenance
                or list(old.health_settings(name)) != list(new.health_settings(name))
            ):
                fields |= _UNCHECKED
            if old is not None:
                fields |= _weight_fields(old.weight(name), new.weight(name))
            lines.append(_format_line(fields))
    return "\n".join((STATE_VERSION, f"# {' '.join(COLUMNS)}", *lines, "")).encode()


def _weight_fields(old: str | None, new: str | None) -> dict[str, str]:
    """Return the fields that keep a weight set by the operator, unless the configured weight has changed.

    HAProxy keeps the runtime weight (``srv_uweight``) only if the initial weight (``srv_iweight``) equals the
    weight in the new configuration. The old worker's initial weight can be outdated, because a runtime update
    may have applied a new configured weight since that worker started. The configured weights `old` and `new`
    are therefore compared here.
    """
    if old != new:
        return {"srv_uweight": "1", "srv_iweight": "1"}  # equal values leave the configured weight in effect
    return {} if new is None else {"srv_iweight": new}


def new_server_lines(
    table: str, servers: Iterable[ServerAddress], states: Mapping[ServerName, AdminState]
) -> dict[ServerName, str]:
    """Return state file lines that set the initial `states` of servers that are not in `table`.

    Without such a line, a new server would receive requests until a command changes its state.
    """
    present = {row.address.name for row in parse_servers(table)}
    return _state_lines((server for server in servers if server.name not in present), states)


def admin_state_file(servers: Iterable[ServerAddress], states: Mapping[ServerName, AdminState]) -> bytes:
    """Return a state file that gives `servers` their `states`, and changes nothing else about them."""
    return "\n".join(
        (STATE_VERSION, f"# {' '.join(COLUMNS)}", *_state_lines(servers, states).values(), "")
    ).encode()


def _state_lines(
    servers: Iterable[ServerAddress], states: Mapping[ServerName, AdminState]
) -> dict[ServerName, str]:
    lines: dict[ServerName, str] = {}
    for server in servers:
        state = states.get(server.name, AdminState.READY)
        if server.host is None or state is AdminState.READY:
            continue
        bits = DRAINED_BY_COMMAND if state is AdminState.DRAIN else MAINTENANCE_BY_COMMAND
        weight = str(DEFAULT_WEIGHT)
        lines[server.name] = _format_line(
            {
                **{"be_name": server.name.backend, "srv_name": server.name.server},
                **{"srv_addr": server.host, "srv_port": str(server.port), **_UNCHECKED},
                **{"srv_admin_state": str(bits), "srv_uweight": weight, "srv_iweight": weight},
                **{"be_id": "1", "srv_id": "1", "srv_fqdn": "-", "srvrecord": "-"},  # matched by name
            }
        )
    return lines


def _parse_fields(row: ServerRow) -> dict[str, str]:
    return dict(zip(COLUMNS, row.line.split(" "), strict=False))


def _format_line(fields: Mapping[str, str]) -> str:
    return " ".join(fields.get(column, "0") for column in COLUMNS)
