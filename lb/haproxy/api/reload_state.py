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

from lb.haproxy.api.show_servers import (
    COLUMNS,
    DRAINED_BY_COMMAND,
    MAINTENANCE_BY_COMMAND,
    STATE_VERSION,
    AdminState,
    Fields,
    is_in_maintenance,
    is_unresolved,
    parse_table,
)
from lb.haproxy.config.parsed_config import ParsedConfig
from lb.haproxy.config.parser import DEFAULT_WEIGHT, ServerAddress
from lb.haproxy.config.proxy import written_weight
from lb.policy.view import ServerName

EMPTY_STATE = f"{STATE_VERSION}\n".encode()
_UNCHECKED = {"srv_op_state": "2", "srv_check_status": "1", "srv_check_result": "0"}
"""The fields for a server that is running and has not been checked yet.

The check status must not be 0, which means "no check". HAProxy would then ignore the server's checks.
"""


def build_state_file(
    table: str, config: ParsedConfig, before: ParsedConfig | None, states: Mapping[ServerName, AdminState]
) -> bytes:
    """Return the state file for a new worker that will load `config`.

    `table` is the old worker's response to ``show servers state``, and `before` is the old worker's
    configuration. Servers whose address has changed are left out. If `before` is None (unknown), all servers
    start as running. The servers that `table` lacks start with their `states`: otherwise they would receive
    requests until a command changes their state.

    Raises:
        HAProxyError: `table` is not a response to ``show servers state``.
    """
    running = parse_table(table)
    rows: list[Fields] = []
    for address, fields in running.items():
        name, wanted = address.name, config.addresses.get(address.name)
        is_named = wanted == ServerAddress(name, None, address.port)  # configured by host name
        if is_unresolved(fields) or not (is_named or wanted == address):
            continue
        row = {**fields, "srv_fqdn": "-", "srv_addr": "-" if is_named else fields["srv_addr"]}
        is_checked_alike = before and _health_settings(before, name) == _health_settings(config, name)
        if is_in_maintenance(fields) or not is_checked_alike:
            row |= _UNCHECKED
        if before is not None:
            row |= _weight_fields(_weight(before, name), _weight(config, name))
        rows.append(row)
    present = {address.name for address in running}
    new = (address for name, address in config.addresses.items() if name not in present)
    return _format((*rows, *_state_rows(new, states)))


def _options(config: ParsedConfig, name: ServerName) -> tuple[str, ...]:
    return config.servers[name].options if name in config.servers else ()


def _weight(config: ParsedConfig, name: ServerName) -> int | None:
    return written_weight(_options(config, name))


def _health_settings(config: ParsedConfig, name: ServerName) -> list[object]:
    """Return every setting that can affect whether the server is UP, following ``track`` options.

    The weight is left out, because it does not affect health.
    """
    settings: list[object] = []
    seen: set[ServerName] = set()
    while name not in seen and name.backend in config.proxies:
        seen.add(name)
        options = _options(config, name)
        weight_index = options.index("weight") if "weight" in options else len(options)
        settings += [line.words for line in config.proxies[name.backend].effective_lines]
        settings += config.addresses.get(name), options[:weight_index] + options[weight_index + 2 :]
        tracked = next((value for word, value in pairwise(options) if word == "track"), name.server)
        backend, _, server = tracked.rpartition("/")
        name = ServerName(backend or name.backend, server)
    return settings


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
