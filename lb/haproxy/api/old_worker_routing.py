"""Keeps the last requests of old workers away from servers that are drained.

After a reload, the old worker answers one more request of each client that was connected, and the requests in
flight. Its servers cannot be drained: HAProxy answers "Proxy is disabled" (2.6 to 3.2). But a variable can be
set, and our template has a ``use-server`` for it: all that the worker still gets goes to one server that
stays. It is only one, as these are the last requests of each connection. Pure.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping

from lb.haproxy.api.server_commands import checked
from lb.haproxy.api.statistics import ServerStatistics
from lb.haproxy.api.traffic import serving
from lb.haproxy.config.parser import ServerName

Statistics = Mapping[ServerName, ServerStatistics]

NO_SERVER = "+"
"""Not a valid server name: HAProxy ignores the ``use-server`` rule and balances as usual."""


def use_server(backend: str) -> str:
    """Return the line for `backend` that makes it obey; without it, old workers go on as before."""
    return f"use-server %[var({_variable(backend)})] if {{ var({_variable(backend)}) -m found }}"


def steering(old: Statistics, current: Statistics, worker: int = 0) -> Iterator[str]:
    """Yield the commands that keep an `old` worker on servers that the `current` worker would choose.

    Different numbers for `worker` spread several old workers over the servers.
    """
    in_use = serving(current)
    backends: dict[str, set[ServerName]] = defaultdict(set)
    for name in serving(old):
        backends[name.backend].add(name)
    allowed: dict[str, list[ServerName]] = defaultdict(list)
    for name, row in old.items():
        if name in in_use and row.is_up and row.address == current[name].address:
            allowed[name.backend].append(name)
    with_backup = {name.backend for name, row in old.items() if row.is_backup}
    for backend, chosen in backends.items():
        targets = [] if chosen <= set(allowed[backend]) else _targets(allowed[backend], chosen, current)
        if targets:
            yield f"set var {_variable(backend)} str({checked(targets[worker % len(targets)]).server})"
        elif backend in with_backup:  # the worker may have been steered to a backup server earlier
            yield f"set var {_variable(backend)} str({NO_SERVER})"


def _targets(allowed: list[ServerName], chosen: set[ServerName], current: Statistics) -> list[ServerName]:
    """Return those `allowed` servers that may get all requests of a worker that has `chosen` others."""
    if any(name in current and current[name].is_down and not current[name].is_backup for name in chosen):
        # Steering is not repeated when that server is UP again, so a backup server would stay in use.
        allowed = [name for name in allowed if not current[name].is_backup]
    least_throttled = max((current[name].throttle for name in allowed), default=0)
    return [name for name in allowed if current[name].throttle == least_throttled]


def _variable(backend: str) -> str:
    return f"proc.lb_use_{backend.replace('-', '_')}"
