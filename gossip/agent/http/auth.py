"""Keeps out who has no password, and requests that a browser sends for a page of somebody else.

Such a page can reach what its visitor can reach, this agent included. It names a foreign host if its own name
was made to point here (DNS rebinding), and a foreign origin otherwise.
"""

from __future__ import annotations

import hmac
import socket
from base64 import b64encode
from http import HTTPStatus
from ipaddress import ip_address
from typing import TYPE_CHECKING

from msgspec.structs import replace

from gossip.agent.http.message import Response, refusal
from gossip.host_port import split_host_port

if TYPE_CHECKING:
    from collections.abc import Iterable

    from gossip.agent.http.message import Request

PAGE = "/"
"""Other sites may link to the page, and nothing else."""
OPEN = ("/healthz", "/readyz")
"""Asked by supervisors, which have no password; the answers tell nothing of the cluster."""


class Guard:
    """Admits requests for an address, for ``localhost``, and for the names of this agent."""

    def __init__(self, names: Iterable[str], auth: str = "") -> None:
        """Admit `names` as well as the machine's own; `auth`, a ``USER:PASSWORD``, is then needed."""
        self._credentials = b"Basic " + b64encode(auth.encode("utf-8", "surrogateescape")) if auth else b""
        self._names = frozenset(name.lower().rstrip(".") for name in (*names, socket.gethostname()) if name)

    def refuse(self, request: Request) -> Response | None:
        """Return the refusal of a request, None if it is admitted."""
        host = request.headers.get("host")
        if host is not None and not self._is_ours(host):  # only old programs send none, and no browser
            reason = f"this agent is not called {host!r}: use its address, or name it with --http-name"
            return refusal(HTTPStatus.MISDIRECTED_REQUEST, reason)
        if _is_from_elsewhere(request, host):
            return refusal(HTTPStatus.FORBIDDEN, "a page of another origin may not ask this agent")
        if self._credentials and request.path not in OPEN and not self._has_password(request):
            challenge = (("WWW-Authenticate", 'Basic realm="gossip", charset="UTF-8"'),)
            return replace(refusal(HTTPStatus.UNAUTHORIZED, "a password is needed"), headers=challenge)
        return None

    def _has_password(self, request: Request) -> bool:
        given = request.headers.get("authorization", "").encode("latin-1", "replace")
        return hmac.compare_digest(given, self._credentials)

    def _is_ours(self, host: str) -> bool:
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


def _is_from_elsewhere(request: Request, host: str | None) -> bool:
    site = request.headers.get("sec-fetch-site", "none")
    if site not in ("none", "same-origin"):
        is_link = (
            request.headers.get("sec-fetch-mode") == "navigate"
            and request.headers.get("sec-fetch-dest") == "document"
        )
        return not (is_link and request.path == PAGE)
    origin = request.headers.get("origin")
    return origin is not None and origin.partition("://")[2] != host
