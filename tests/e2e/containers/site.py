"""Checks a site from a client's point of view."""

import json
from http.client import HTTPException

from tests.e2e.containers.engine import Address, ComposeSite
from tests.support.http_client import urlopen
from tests.support.load import Http, Load, Traffic

REQUESTS_PER_SERVER = 3
"""If no other server appears in this many responses per server, no other server is in rotation."""
MAX_REQUESTS_PER_SERVER = 15
"""This many requests per server reach every server, even if other clients send requests in between."""


def get(address: Address, path: str = "/") -> dict[str, object]:
    host, port = address
    with urlopen(f"http://{host}:{port}{path}", timeout=10) as answer:
        return json.loads(answer.read())


def load_on(address: Address) -> Load:
    """Return new and pooled requests. The timeout is short, because a missing container refuses nothing."""
    host, port = address
    traffic = [Traffic("new", 50, Http(port=port)), Traffic("pooled", 5, Http(port=port, keep_alive=True))]
    return Load([host], traffic, timeout=2)


def is_served_by(site: ComposeSite, expected: set[str], address: Address | None = None) -> bool:
    """Return whether exactly the `expected` servers respond. A failed request makes the result False."""
    address = address or site.address()
    seen: set[str] = set()
    for count in range(MAX_REQUESTS_PER_SERVER * len(expected)):
        try:
            seen.add(str(get(address)["host"]))
        except (OSError, HTTPException):
            return False
        if not seen <= expected:
            return False
        if seen == expected and count >= REQUESTS_PER_SERVER * len(expected):
            return True
    return False


def names(site: ComposeSite) -> set[str]:
    return {container.id for container in site.containers("web")}
