"""The retry and health check options that gossip-lb adds to a backend in a user-managed haproxy.cfg.

These options keep requests from failing when a server stops. An option is added only if the operator has not
set it. The operator's value always wins, even if the default would lose fewer requests. Options that act
together are added together or not at all, because one of them could change the meaning of the operator's:
``fastinter 100ms`` turns ``inter 3s fall 3`` from 6 s of tolerance into 0.2 s.

The built-in template (`lb/haproxy/render/templates/haproxy.cfg.j2`) uses the same options. No I/O.
"""

import re
from typing import NamedTuple

from msgspec import Struct

from lb.haproxy.api.old_worker_routing import use_server_rule
from lb.haproxy.config.parser import Line, server_options
from lb.haproxy.config.proxy import Proxy
from lb.haproxy.config.user_config import UserConfig


class Option(NamedTuple):
    """Lines to add, unless the operator has written a line that starts with `words`."""

    words: tuple[str, ...]
    lines: tuple[str, ...]


RETRIES = Option(("retries",), ("retries 3",))
REDISPATCH = Option(("option", "redispatch"), ("option redispatch 1",))
RETRY_ON = Option(("retry-on",), ("retry-on conn-failure empty-response",))
KEEPALIVE = Option(
    ("option", "srvtcpka"), ("option srvtcpka", "srvtcpka-idle 1s", "srvtcpka-intvl 1s", "srvtcpka-cnt 2")
)
"""Closes a connection after 3 s of packet loss, so that HAProxy can retry its request on another server."""
OPTIONS = (RETRIES, REDISPATCH, RETRY_ON, KEEPALIVE)
_KEEPALIVE_CHOICES = (
    ("option", "tcpka"),
    ("srvtcpka-idle",),
    ("srvtcpka-intvl",),
    ("srvtcpka-cnt",),
    ("timeout", "tunnel"),  # the backend has WebSockets, which cannot be retried
)
"""The lines with which an operator decides how long a connection to a server may last."""
CHECK_TIMEOUT = "timeout check 300ms"
SLOW_CHECK_TIMEOUT = "timeout check 2s"
"""The timeout for application-level checks. An application that takes 400 ms to respond is not down."""
RULE = "http-request disable-l7-retry unless { method GET HEAD OPTIONS PUT DELETE TRACE }"
"""Uses an anonymous ACL, because a named ACL could clash with one of the operator's."""
FIRST_CHECK = ("max-spread-checks", "10ms")
"""Limits the delay before a server's first check. A server added at run time would wait a whole `inter`."""
SERVER_KEYWORDS = {
    "inter": "500ms",
    "fastinter": "100ms",
    "fall": "2",
    "rise": "1",
    "observe": "layer4",
    "error-limit": "3",
    "on-error": "mark-down",
}
"""Together, these options decide how soon a server is marked DOWN and UP."""
_TOLERANCE_KEYWORDS = frozenset((*SERVER_KEYWORDS, "downinter", "on-marked-down", "on-marked-up"))
"""The options with which an operator decides when a server changes its state, or attaches an action to it."""
_SAFE_RETRIES = frozenset(("none", "conn-failure"))
"""The `retry-on` values that never resend a request that a server has already received."""
_APPLICATION_CHECK = re.compile(r"(http|tcp|external)-check .*|option \S+(chk|-check)")


class Protection(Struct, frozen=True):
    """What to add to one backend: its rules, its other lines, and the options for each server line."""

    rules: tuple[str, ...]
    lines: tuple[str, ...]
    is_checked: bool
    has_cookie: bool
    """Whether each server line needs a cookie value for session persistence."""
    kept: tuple[str, ...]
    """The operator's lines that override a default, formatted for display."""
    lacks: tuple[str, ...]
    """Descriptions of the protection that this backend cannot have."""


def protect(proxy: Proxy, *, retry_non_idempotent: bool = False) -> Protection:
    """Return the options that `proxy` does not set yet."""
    lines: list[str] = []
    kept: list[str] = []
    for option in _suitable_options(proxy):
        existing = proxy.find(*option.words)
        if existing is None:
            lines += option.lines
        else:
            kept.append(_describe(existing))
    lines.append(use_server_rule(proxy.section.name))
    # Without health checks, a server that an error has marked DOWN would never come back up.
    is_checked = "no-check" not in proxy.server_keywords()
    tolerance = _tolerance_lines(proxy)
    kept += map(_describe, tolerance)
    if is_checked and not tolerance:
        defaults = " ".join(f"{key} {value}" for key, value in SERVER_KEYWORDS.items())
        lines.append(f"default-server {defaults}")
    cookie = proxy.find("cookie")
    return Protection(
        rules=(RULE,) if _repeats_requests(proxy) and not retry_non_idempotent else (),
        lines=tuple(lines),
        is_checked=is_checked,
        has_cookie=proxy.is_http and cookie is not None and "dynamic" not in cookie.words,
        kept=tuple(kept),
        lacks=()
        if proxy.is_http
        else ("in TCP mode, requests in flight on a crashed server are not retried",),
    )


def missing_global_lines(file: UserConfig) -> tuple[str, ...]:
    """Return the lines to add to the ``global`` section of `file`."""
    is_set = any(line.words[0] == FIRST_CHECK[0] for line in file.global_lines())
    return () if is_set else (" ".join(FIRST_CHECK),)


def has_application_check(proxy: Proxy) -> bool:
    """Return whether the backend has an application-level health check rather than only a TCP check."""
    return any(_APPLICATION_CHECK.fullmatch(" ".join(line.words[:2])) for line in proxy.effective_lines)


def _repeats_requests(proxy: Proxy) -> bool:
    """Return whether HAProxy may retry a request that a server has already received."""
    existing = proxy.find("retry-on")
    return proxy.is_http and (existing is None or not _SAFE_RETRIES.issuperset(existing.words[1:]))


def _suitable_options(proxy: Proxy) -> list[Option]:
    """Return the options that cannot harm the sessions of `proxy`."""
    options = []
    # Without `timeout check`, a check may take as long as `inter`. The operator may have chosen `inter` with
    # that in mind.
    if not _has_own_interval(proxy):
        timeout = SLOW_CHECK_TIMEOUT if has_application_check(proxy) else CHECK_TIMEOUT
        options.append(Option(("timeout", "check"), (timeout,)))
    options += (RETRIES, REDISPATCH)
    if proxy.is_http:
        options.append(RETRY_ON)
    has_own_keepalive = any(proxy.find(*words) for words in _KEEPALIVE_CHOICES)
    # Closing a connection early helps only if its request is then retried.
    if _repeats_requests(proxy) and not has_own_keepalive:
        options.append(KEEPALIVE)
    return options


def _tolerance_lines(proxy: Proxy) -> list[Line]:
    """Return the operator's ``default-server`` lines that decide when a server is marked DOWN or UP."""
    default_servers = (line for line in proxy.effective_lines if line.words[0] == "default-server")
    return [line for line in default_servers if _TOLERANCE_KEYWORDS & server_options(line.words[1:]).keys()]


def _has_own_interval(proxy: Proxy) -> bool:
    """Return whether the operator has set the check interval for any server of `proxy`."""
    static_servers = (line for line in proxy.section.lines if line.words[0] == "server")
    has_static_interval = any("inter" in server_options(line.words[3:]) for line in static_servers)
    return has_static_interval or "inter" in proxy.server_keywords()


def _describe(line: Line) -> str:
    return f"{' '.join(line.words)} ({line.location})"
