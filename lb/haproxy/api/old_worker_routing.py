"""Builds the commands that route the last requests of old workers away from drained servers. No I/O.

After a reload, the old worker finishes its requests in flight. It also serves one more request on each open
client connection. Its servers cannot be drained: HAProxy 2.6 to 3.2 respond with "Proxy is disabled".

An old worker does still accept ``set var``. The default template therefore gives each backend a
``use-server`` rule that reads a process variable. Setting that variable sends all remaining requests of the
old worker to one server that stays in rotation. A single server is enough, because each connection has at
most one request left.
"""

from collections import defaultdict
from collections.abc import Iterator

from lb.haproxy.api.runtime_commands import require_safe_name
from lb.policy.view import ServerName, Servers

NO_SERVER = "+"
"""An invalid server name. It makes HAProxy ignore the ``use-server`` rule and balance as usual."""


def use_server_rule(backend: str) -> str:
    """Return the ``use-server`` rule for `backend`. Without this rule, old workers cannot be rerouted."""
    return f"use-server %[var({_variable_name(backend)})] if {{ var({_variable_name(backend)}) -m found }}"


def reroute_commands(old: Servers, current: Servers, worker: int = 0) -> Iterator[str]:
    """Yield the commands that restrict an old worker to servers that the current worker has in rotation.

    `old` and `current` are the servers of the two workers. `worker` is the old worker's pid. It selects
    the target server, so that several old workers are spread over the servers.
    """
    in_use = _serving(current)
    backends: dict[str, set[ServerName]] = defaultdict(set)
    for name in _serving(old):
        backends[name.backend].add(name)
    allowed: dict[str, list[ServerName]] = defaultdict(list)
    for name, row in old.items():
        if name in in_use and row.is_usable and row.address == current[name].address:
            allowed[name.backend].append(name)
    with_backup = {name.backend for name, row in old.items() if row.is_backup}
    for backend, used_by_old in backends.items():
        targets = (
            [] if used_by_old <= set(allowed[backend]) else _targets(allowed[backend], used_by_old, current)
        )
        if targets:
            target = require_safe_name(targets[worker % len(targets)])
            yield f"set var {_variable_name(backend)} str({target.server})"
        elif backend in with_backup:  # the worker may have been routed to a backup server earlier
            yield f"set var {_variable_name(backend)} str({NO_SERVER})"


def _targets(allowed: list[ServerName], used_by_old: set[ServerName], current: Servers) -> list[ServerName]:
    """Return the `allowed` servers that may receive all requests of an old worker.

    `used_by_old` are the servers that the old worker has in rotation.
    """
    if any(name in current and current[name].is_down and not current[name].is_backup for name in used_by_old):
        # Rerouting is not repeated when the active server recovers, so a backup server would stay in use.
        allowed = [name for name in allowed if not current[name].is_backup]
    least_throttled = max((current[name].slow_start for name in allowed), default=0)
    return [name for name in allowed if current[name].slow_start == least_throttled]


def _serving(servers: Servers) -> set[ServerName]:
    return {name for name, server in servers.items() if server.traffic.gets_requests}


def _variable_name(backend: str) -> str:
    return f"proc.lb_use_{backend.replace('-', '_')}"
