"""Tells a deploy which requests the route table sends to its backend. This module does no I/O."""

from collections.abc import Mapping, Sequence

from gossip.drain.hold_query import PathRoute
from gossip.text.host_port import split_host_port
from lb.haproxy.render.routes import ALL, KEY_PREFIX, hosts_by_backend, parse_routes, routed_hosts
from lb.queries.hold_inquiry import BackendRoutes


def backend_routes(table: Mapping[str, str], backends: Sequence[str], host: str) -> BackendRoutes:
    """Return the routes of `table` that visitors of `backends` meet.

    These are the routes for the Host header `host`. If that is "" or never leads to `backends`, they are the
    routes for the host of the first backend's own route.
    """
    own_host = hosts_by_backend(table).get(backends[0], "")
    name = (split_host_port(host) or (host,))[0].lower().removesuffix(".")
    candidates = filter(None, (name, own_host, *sorted(routed_hosts(table, backends[0]))))
    for candidate in candidates:
        routes = _routes_for(candidate, table, backends)
        if any(route.is_own for route in routes):
            while routes and routes[-1].is_own:  # a path without a route is checked anyway
                routes.pop()
            return BackendRoutes(own_host, routes)
    return BackendRoutes(own_host)


def _routes_for(host: str, table: Mapping[str, str], backends: Sequence[str]) -> list[PathRoute]:
    """Return the routes that HAProxy tries for `host`, in its order."""
    found = []
    for route in parse_routes(table, set(table.values())):
        pattern, _, path = route.key.removeprefix(KEY_PREFIX).partition(":")
        if pattern == host or (pattern.startswith(ALL) and host.endswith(pattern.removeprefix(ALL))):
            found.append(PathRoute(path.removesuffix("/"), route.backend in backends))
            if not path:
                break
    return found
