"""Compares the worker's servers with those of a configuration. No I/O.

In a user-managed haproxy.cfg, only the servers in managed blocks are compared. In a generated file, all
servers are compared. Backends that the file does not define are ignored, because they come from other files
that the same HAProxy loads.
"""

from collections.abc import Container, Mapping

from lb.haproxy.api.server_table import ServerTable
from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.config.parsed_config import ParsedConfig
from lb.haproxy.config.parser import ServerAddress
from lb.policy.view import ServerName

MAX_NAMED_SERVERS = 5


def describe_difference(config: ParsedConfig, table: ServerTable, removed: Container[ServerName] = ()) -> str:
    """Describe how `table` differs from `config`, or return "".

    Extra servers are ignored if they are drained, or are `removed` and only await their deletion.
    """
    expected, running = _expected(config), table.addresses
    complete = config.proxies if config.managed is None else ()
    extra = [name for name in running if name not in expected and name.backend in complete]
    extra = [name for name in extra if name not in removed]
    parts = {
        "missing": [name for name in expected if name not in running],
        "not in the file": [name for name in extra if table.states[name] is not AdminState.DRAIN],
        "at another address": [name for name in _misplaced(expected, running) if name in running],
    }
    return "; ".join(
        f"{label}: {', '.join(sorted(map(str, names))[:MAX_NAMED_SERVERS])}"
        for label, names in parts.items()
        if names
    )


def lacks_servers(config: ParsedConfig, table: ServerTable) -> bool:
    """Return whether `config` has servers that the worker cannot send requests to until a reload.

    A server whose address has changed counts only if no other server in its backend is in rotation.
    """
    expected = _expected(config)
    misplaced = _misplaced(expected, table.addresses)
    if not misplaced <= table.addresses.keys():
        return True
    unchanged = expected.keys() - misplaced
    return any(unchanged.isdisjoint(table.serving(backend)) for backend in {n.backend for n in misplaced})


def _expected(config: ParsedConfig) -> Mapping[ServerName, ServerAddress]:
    if config.managed is None:
        return config.addresses
    return {name: config.addresses[name] for name in config.managed}


def _misplaced(
    expected: Mapping[ServerName, ServerAddress], running: Mapping[ServerName, ServerAddress]
) -> set[ServerName]:
    """Return the servers that the worker does not have at their IP address. A host name is not compared."""
    return {name for name, each in expected.items() if each.host is not None and running.get(name) != each}
