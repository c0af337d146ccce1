"""HTTP access control: basic authentication, and protection against cross-site requests.

A malicious web page can make a browser send requests to any address that the browser can reach, including
this agent. With DNS rebinding, such a request has an unknown Host header. Otherwise it has a foreign origin.
Both kinds are rejected.
"""

from __future__ import annotations

import hmac
import socket
from base64 import b64encode
from http import HTTPStatus
from ipaddress import ip_address
from typing import TYPE_CHECKING

from msgspec.structs import replace

from gossip.serving.http_message import Response, error_response
from gossip.text.host_port import split_host_port

if TYPE_CHECKING:
    from collections.abc import Iterable

    from gossip.serving.http_message import Request

PAGE = "/"
"""The only path that other sites may link to."""
OPEN = ("/healthz", "/readyz")
"""Paths that need no password. Supervisors poll them, and the responses reveal nothing about the cluster."""


class AccessControl:
    """Accepts only requests whose Host is an IP address, ``localhost`` or one of this agent's names."""

    def __init__(self, names: Iterable[str], auth: str = "") -> None:
        """Accept `names` and the machine's host name. If `auth` (``USER:PASSWORD``) is set, require it."""
        self._credentials = b"Basic " + b64encode(auth.encode("utf-8", "surrogateescape")) if auth else b""
        self._names = frozenset(name.lower().rstrip(".") for name in (*names, socket.gethostname()) if name)

    def refuse(self, request: Request) -> Response | None:
        """Return the error response for `request`, or None if the request is allowed."""
        host = request.headers.get("host")
        # browsers always send Host; only old clients omit it
        if host is not None and not self._is_allowed_host(host):
            reason = f"this agent is not called {host!r}: use its address, or name it with --http-name"
            return error_response(HTTPStatus.MISDIRECTED_REQUEST, reason)
        if _is_cross_site(request, host):
            return error_response(HTTPStatus.FORBIDDEN, "cross-origin requests are not allowed")
        if self._credentials and request.path not in OPEN and not self._has_password(request):
            challenge = (("WWW-Authenticate", 'Basic realm="gossip", charset="UTF-8"'),)
            return replace(error_response(HTTPStatus.UNAUTHORIZED, "a password is needed"), headers=challenge)
        return None

    def _has_password(self, request: Request) -> bool:
        given = request.headers.get("authorization", "").encode("latin-1", "replace")
        return hmac.compare_digest(given, self._credentials)

    def _is_allowed_host(self, host: str) -> bool:
        parts = split_host_port(host)
        if parts is None:
            return False
        name = parts[0].lower().rstrip(".")
        if name == "localhost" or name in self._names:
            return True
        try:
            ip_address(name)
        except ValueError:
            return False
        return True


def _is_cross_site(request: Request, host: str | None) -> bool:
    site = request.headers.get("sec-fetch-site", "none")
    if site not in ("none", "same-origin"):
        is_link = (
            request.headers.get("sec-fetch-mode") == "navigate"
            and request.headers.get("sec-fetch-dest") == "document"
        )
        return not (is_link and request.path == PAGE)
    origin = request.headers.get("origin")
    return origin is not None and origin.partition("://")[2] != host
