"""Finds the path routes that do not apply to a host, because a route for that host takes precedence."""

from collections.abc import Iterator, Mapping

from lb.haproxy.render.routes import ALL, parse_route_table
from lb.site.verify import Finding
from lb.status.backends import named


def check_routes(table: Mapping[str, str]) -> Iterator[Finding]:
    """Yield a warning for each path route whose requests reach another backend on a more specific host."""
    hosts: dict[str, dict[str, str]] = {}
    for route, backend in parse_route_table(table).items():
        host, slash, path = route.partition("/")
        hosts.setdefault(host, {})[slash + path] = backend
    for wildcard in (host for host in hosts if host.startswith(ALL)):
        covered = [host for host in hosts if host != wildcard and host.endswith(wildcard.removeprefix(ALL))]
        for path, backend in hosts[wildcard].items():
            if hiding := [host for host in covered if _hides(hosts[host], path, backend)]:
                route = path if wildcard == ALL else wildcard + path
                what = f"the route {route} does not apply to {named(hiding)}: a host's own routes come first"
                advice = f'add the route "{hiding[0]}{path}" with the backend that should get these requests'
                yield Finding(what, notes=(advice,), is_warning=True)


def _hides(backends_by_path: Mapping[str, str], path: str, backend: str) -> bool:
    """Return whether one host's routes send `path` to another backend, although they do not name `path`."""
    matching = [own for own in backends_by_path if f"{path}/".startswith(f"{own}/")]
    if not path or not matching or path in matching:
        return False
    return backends_by_path[max(matching, key=len)] != backend
