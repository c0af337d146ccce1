"""Sends a backend's HTTP health check to its servers, to learn the result before HAProxy uses the check."""

import socket
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from gossip.system.http_check import PASSING, read_status, send_request
from gossip.text.host_port import parse_port, split_host_port
from lb.haproxy.config.proxy import CheckRequest, Proxy

TRIAL_TIMEOUT = 2.0
"""Seconds for each step of a trial. This equals the default timeout of an HTTP health check."""
MAX_TRIED_SERVERS = 16
"""Maximum number of servers of one backend that are sent the request."""
_CUSTOM_CHECK_KEYWORDS = frozenset(
    ("ssl", "check-ssl", "port", "addr", "send-proxy", "send-proxy-v2", "proto", "check-proto")
)
"""Server keywords with which HAProxy's health check differs from a plain HTTP request to the server."""


def has_plain_check(proxy: Proxy) -> bool:
    """Return whether the backend's health check is plain HTTP, with HAProxy's default expectations."""
    has_rules = any(proxy.find("http-check", rule) for rule in ("expect", "connect"))
    return not has_rules and _CUSTOM_CHECK_KEYWORDS.isdisjoint(proxy.server_keywords())


def try_check(request: CheckRequest, addresses: Sequence[str]) -> list[int | None]:
    """Send `request` to the first `MAX_TRIED_SERVERS` of `addresses`. This function blocks.

    Return the status of each response, or None for a server that sent no HTTP response.
    """
    with ThreadPoolExecutor(MAX_TRIED_SERVERS) as pool:
        return list(pool.map(partial(_try_server, request), addresses[:MAX_TRIED_SERVERS]))


def passes(status: int | None) -> bool:
    """Return whether HAProxy accepts a response with `status` by default."""
    return status in PASSING


def _try_server(request: CheckRequest, address: str) -> int | None:
    version = "HTTP/1.0" if request.host is None else "HTTP/1.1"
    headers = [f"{name}: {value}" for name, value in (*request.headers, ("Connection", "close"))]
    host, port = split_host_port(address) or (address, None)
    try:
        with socket.create_connection((host, parse_port(port or "") or 80), TRIAL_TIMEOUT) as connection:
            send_request(connection, [f"{request.method} {request.path} {version}", *headers], "utf-8")
            return read_status(connection)
    except OSError:
        return None
