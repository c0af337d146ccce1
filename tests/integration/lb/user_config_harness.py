"""A user-managed haproxy.cfg."""

from collections.abc import Callable

from tests.support.http_client import encode_request, exchange_async
from tests.support.real_haproxy import HOST, HAProxySite

OWN = """# since 2019
global
    maxconn 200
defaults
    mode http
    timeout connect 5s
    timeout client 30s
    timeout server 30s
frontend www
    bind {address}
    default_backend nodes
backend nodes
    balance roundrobin
    option httpchk GET /
"""
FLAGS = {"listen": (), "stats_bind": None, "backends": ("nodes",)}


def write(site: HAProxySite, change: Callable[[str], str] = str) -> bytes:
    """Write the user-managed file, as the operator would after an edit."""
    text = change(OWN.format(address=f"{HOST}:{site.port}")).encode()
    site.config.write_bytes(text)
    return text


async def get(site: HAProxySite, path: str = "/") -> str:
    """Send one request and return the response."""
    return (await exchange_async((HOST, site.port), encode_request(path))).decode()
