"""Builds a haproxy.cfg with given server options, and a client that reports which server responded."""

from collections.abc import Mapping, Sequence
from http import HTTPStatus
from http.client import HTTPConnection

import trio

from lb.haproxy.backend.old_worker_routing import use_server_rule
from tests.support.real_haproxy import HOST, HAProxySite


def configuration(
    site: HAProxySite, ports: Mapping[str, int], servers: Mapping[str, str], options: Sequence[str] = ()
) -> bytes:
    """Return a configuration whose backend ``web`` has `options`, and `servers` with their options."""
    lines = [
        "global",
        f"stats socket {site.sockets.admin} level admin expose-fd listeners",
        "defaults",
        "mode http",
        "option idle-close-on-response",
        *(f"timeout {name} 30s" for name in ("connect", "client", "server")),
        "frontend http",
        f"bind {HOST}:{site.port}",
        "default_backend web",
        "backend web",
        "balance roundrobin",
        use_server_rule("web"),
        *options,
        *(f"server {name} {HOST}:{ports[name]} {flags}" for name, flags in servers.items()),
    ]
    return "".join(f"{line}\n" for line in lines).encode()


class Client:
    """One keep-alive connection to HAProxy."""

    def __init__(self, site: HAProxySite) -> None:
        self._connection = HTTPConnection(HOST, site.port, timeout=20)

    async def get(self, *, keep_alive: bool = False, **headers: str) -> str | None:
        """Send a request and return the name of the server that responded, or None if no server did."""
        return await trio.to_thread.run_sync(self._get, keep_alive, headers)

    def close(self) -> None:
        self._connection.close()

    def _get(self, keep_alive: bool, headers: Mapping[str, str]) -> str | None:
        self._connection.request("GET", "/", headers=headers)
        response = self._connection.getresponse()
        self.set_cookie = response.getheader("set-cookie")
        body = response.read().decode()
        if not keep_alive:
            self._connection.close()
        return body.strip() if response.status == HTTPStatus.OK else None
