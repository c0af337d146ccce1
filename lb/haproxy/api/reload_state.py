"""Builds the server state file that carries runtime state from the old worker to the new one. No I/O.

The file should carry only what the new worker cannot read from its configuration: the states and weights that
were set through the Runtime API, and which servers are DOWN.

The unfiltered output of ``show servers state`` is not suitable, because HAProxy lets it override the new
configuration. It would restore the old port of a server whose address has changed (HAProxy issues 1412, 2103
and 2506), the old TLS setting, the old check port, and an outdated weight. A server could also stay DOWN
forever after the operator has removed the health check that marked it DOWN.
"""

from collections.abc import Iterable, Iterator, Mapping

from lb.haproxy.api.show_servers import (
    COLUMNS,
    DRAINED_BY_COMMAND,
    MAINTENANCE_BY_COMMAND,
    STATE_VERSION,
    AdminState,
    Fields,
    admin_state,
    has_check,
    is_in_maintenance,
    is_unresolved,
    parse_table,
)
from lb.haproxy.config.parsed_config import ParsedConfig
from lb.haproxy.config.parser import DEFAULT_WEIGHT, ServerAddress, server_options
from lb.haproxy.config.proxy import written_weight
from lb.policy.view import ServerName

EMPTY_STATE = f"{STATE_VERSION}\n".encode()
_STARTING, _RUNNING = "1", "2"
_CHECK_SWITCHES = frozenset(("check", "no-check", "agent-check", "no-agent-check"))
_UNCHECKED = {"srv_op_state": _RUNNING, "srv_check_status": "1", "srv_check_result": "0"}
"""The fields for a server that is running and has not been checked yet.

The check status must not be 0, which means "no check". HAProxy would then ignore the server's checks.
"""


def build_state_file(
    table: str, config: ParsedConfig, before: ParsedConfig | None, states: Mapping[ServerName, AdminState]
) -> bytes:
    """Return the state file for a new worker that will load `config`.

    `table` is the old worker's response to ``show servers state``, and `before` is the old worker's
    configuration. `before` may be None (unknown). A server with a new address keeps only its admin state.
    The servers that `table` lacks start with their `states`: otherwise they would receive requests until a
    command changes their state.

    Raises:
        HAProxyError: `table` is not a response to ``show servers state``.
    """
    rows: list[Fields] = []
    fresh = dict(states)  # the admin states of the servers that carry nothing else
    for address, fields in parse_table(table).items():
        name, wanted = address.name, config.addresses.get(address.name)
        is_named = wanted == ServerAddress(name, None, address.port)  # configured by host name
        if is_unresolved(fields) or not (is_named or wanted == address):
            fresh[name] = admin_state(int(fields["srv_admin_state"])) or AdminState.READY
            continue
        fresh.pop(name, None)
        row = {**fields, "srv_fqdn": "-", "srv_addr": "-" if is_named else fields["srv_addr"]}
        if row["srv_op_state"] == _STARTING:
            row["srv_op_state"] = _RUNNING  # HAProxy cannot continue a slow start, and would begin it again
        if not _keeps_health(name, fields, config, before):
            row |= _UNCHECKED
        if before is not None:
            row |= _weight_fields(_weight(before, name), _weight(config, name))
            if _has_only_health(row) and _is_nearly_down(row, _all_options(before, name)):
                continue
        rows.append(row)
    return _format((*rows, *_state_rows(config.addresses.values(), fresh)))


def _options(config: ParsedConfig, name: ServerName) -> tuple[str, ...]:
    return config.servers[name].options if name in config.servers else ()


def _weight(config: ParsedConfig, name: ServerName) -> int | None:
    return written_weight(_options(config, name))


def _all_options(config: ParsedConfig, name: ServerName) -> Mapping[str, str]:
    """Return the options of a server, including those of ``default-server``."""
    proxy = config.proxies.get(name.backend)
    return server_options((*(proxy.default_options if proxy else ()), *_options(config, name)))


def _keeps_health(
    name: ServerName, fields: Fields, config: ParsedConfig, before: ParsedConfig | None
) -> bool:
    """Return whether a server keeps its health. It must not if nothing would ever mark it UP again."""
    if is_in_maintenance(fields):
        return False
    options = _all_options(config, name)
    is_still_checked = "check" in options and "no-check" not in options
    if has_check(fields) and is_still_checked:
        return True
    return before is not None and _health_sources(before, name) == _health_sources(config, name)


def _health_sources(config: ParsedConfig, name: ServerName) -> Mapping[ServerName, object]:
    """Return the address and the kinds of checks of a server, and of each server that it tracks."""
    sources = {}
    while name not in sources:
        options = _all_options(config, name)
        sources[name] = config.addresses.get(name), options.keys() & _CHECK_SWITCHES
        backend, _, server = options.get("track", name.server).rpartition("/")
        name = ServerName(backend or name.backend, server)
    return sources


def _has_only_health(row: Fields) -> bool:
    """Return whether no command has set the state or the weight of a server."""
    return row["srv_admin_state"] == "0" and row["srv_uweight"] == row["srv_iweight"]


def _is_nearly_down(row: Fields, options: Mapping[str, str]) -> bool:
    """Return whether a running server has failed at least half of the checks that would mark it DOWN.

    HAProxy forgets the failed checks of a server in the state file, so reloads could keep a hung server UP.
    A server that the file omits is DOWN after its next failed check.
    """
    rise, fall = options.get("rise", "2"), options.get("fall", "3")  # HAProxy's defaults
    are_numbers = rise.isdecimal() and fall.isdecimal()
    if not are_numbers or row["srv_op_state"] != _RUNNING:
        return False
    checks_left = int(row["srv_check_health"]) - int(rise) + 1
    return 0 < checks_left <= int(fall) / 2


def _weight_fields(old: int | None, new: int | None) -> dict[str, str]:
    """Return the fields that keep a weight set by the operator, unless the configured weight has changed.

    HAProxy keeps the runtime weight (``srv_uweight``) only if the initial weight (``srv_iweight``) equals the
    weight in the new configuration. The old worker's initial weight can be outdated, because a runtime update
    may have applied a new configured weight since that worker started. The configured weights `old` and `new`
    are therefore compared here.
    """
    if old != new:
        return {"srv_uweight": "1", "srv_iweight": "1"}  # equal values leave the configured weight in effect
    return {} if new is None else {"srv_iweight": str(new)}


def admin_state_file(servers: Iterable[ServerAddress], states: Mapping[ServerName, AdminState]) -> bytes:
    """Return a state file that gives `servers` their `states`, and changes nothing else about them."""
    return _format(_state_rows(servers, states))


def _state_rows(
    servers: Iterable[ServerAddress], states: Mapping[ServerName, AdminState]
) -> Iterator[Fields]:
    for server in servers:
        state = states.get(server.name, AdminState.READY)
        if server.host is None or state is AdminState.READY:
            continue
        bits = DRAINED_BY_COMMAND if state is AdminState.DRAIN else MAINTENANCE_BY_COMMAND
        weight = str(DEFAULT_WEIGHT)
        yield {
            **{"be_name": server.name.backend, "srv_name": server.name.server},
            **{"srv_addr": server.host, "srv_port": str(server.port), **_UNCHECKED},
            **{"srv_admin_state": str(bits), "srv_uweight": weight, "srv_iweight": weight},
            **{"be_id": "1", "srv_id": "1", "srv_fqdn": "-", "srvrecord": "-"},  # matched by name
        }


def _format(rows: Iterable[Fields]) -> bytes:
    lines = (" ".join(fields.get(column, "0") for column in COLUMNS) for fields in rows)
    return "\n".join((STATE_VERSION, f"# {' '.join(COLUMNS)}", *lines, "")).encode()
