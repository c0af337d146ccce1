"""The lines of `sticky_cookie`, and what a backend's ``cookie`` line says, whoever has written it."""

import re
from collections.abc import Iterator

from lb.haproxy.config.parser import COOKIE_KEY, unquoted
from lb.haproxy.config.proxy import Proxy

_PLAIN_NAME = re.compile(r"[\w.:@+*!-]+")
"""Matches a cookie's name that needs no quotes in an expression."""


def rules(cookie: str, own_cookie: str) -> Iterator[str]:
    """Yield the lines for sticky sessions. The backend sets `own_cookie`, and also accepts `cookie`.

    The cookies are dynamic, because HAProxy 2.6 cannot add a server with a fixed cookie at run time.
    """
    yield "# sticky_cookie: keep each client on one server."
    if own_cookie != cookie:
        lacks_own = f"{{ req.cook({cookie}) -m found }} !{{ req.cook({own_cookie}) -m found }}"
        yield f"http-request add-header Cookie {own_cookie}=%[req.cook({cookie})] if {lacks_own}"
    yield f"cookie {own_cookie} insert indirect nocache httponly dynamic"
    yield f"dynamic-cookie-key {COOKIE_KEY}"


def cookie_name(proxy: Proxy) -> str:
    """Return the name of the sticky cookie of `proxy`, or ""."""
    line = proxy.find("cookie")
    return unquoted("".join(line.words[1:2])) if line else ""


def has_keyword(proxy: Proxy, keyword: str) -> bool:
    """Return whether `proxy` has a ``cookie`` line with `keyword`, such as ``insert``."""
    line = proxy.find("cookie")
    return line is not None and keyword in line.words


def server_sample(proxy: Proxy) -> str:
    """Return the expression for the server in a request's sticky cookie, or "" without such a cookie."""
    cookie = cookie_name(proxy) if proxy.is_http else ""
    # A tilde ends a prefix, and a bar begins the times of ``maxidle`` and ``maxlife``.
    return f"req.cook({cookie}),field(1,~|)" if _PLAIN_NAME.fullmatch(cookie) else ""


def is_hidden_from_servers(proxy: Proxy) -> bool:
    """Return whether HAProxy removes the cookie from each request. Another backend would not remove it."""
    return has_keyword(proxy, "insert") and has_keyword(proxy, "indirect") and not proxy.find("use_backend")
