"""The retry and health check options that gossip-lb adds to a backend in a user-managed haproxy.cfg.

These options keep requests from failing when a server stops. An option is added only if the operator has not
set it. The operator's value always wins, even if the default would lose fewer requests. The built-in template
(`lb/haproxy/render/templates/haproxy.cfg.j2`) uses the same options. The module does no I/O.
"""

import re
from collections.abc import Container, Iterator
from typing import NamedTuple

from msgspec import Struct

from lb.haproxy.api.old_worker_routing import use_server_rule
from lb.haproxy.config.proxy import Proxy
from lb.haproxy.config.user_config import UserConfig


class Option(NamedTuple):
    """Lines to add, unless the operator has written a line that starts with `words`."""

    words: tuple[str, ...]
    lines: tuple[str, ...]
    needs_http: bool = False


OPTIONS = (
    Option(("retries",), ("retries 3",)),
    Option(("option", "redispatch"), ("option redispatch 1",)),
    Option(("retry-on",), ("retry-on conn-failure empty-response",), needs_http=True),
    Option(
        ("option", "srvtcpka"),
        ("option srvtcpka", "srvtcpka-idle 1s", "srvtcpka-intvl 1s", "srvtcpka-cnt 2"),
    ),
)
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
    keywords = proxy.server_keywords()
    for option in (*_check_timeout(proxy, keywords), *OPTIONS):
        if (existing := proxy.find(*option.words)) is not None:
            kept.append(f"{' '.join(existing.words)} ({existing.location})")
        elif proxy.is_http or not option.needs_http:
            lines += option.lines
    lines.append(use_server_rule(proxy.section.name))
    # Without health checks, a server that an error has marked DOWN would never come back up.
    is_checked = "no-check" not in keywords
    defaults = [f"{key} {value}" for key, value in SERVER_KEYWORDS.items() if key not in keywords]
    if is_checked and defaults:
        lines.append(f"default-server {' '.join(defaults)}")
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


def _check_timeout(proxy: Proxy, keywords: Container[str]) -> Iterator[Option]:
    checks_application = has_application_check(proxy)
    line = SLOW_CHECK_TIMEOUT if checks_application else CHECK_TIMEOUT
    # Without `timeout check`, a check may take as long as `inter`. The operator may have chosen `inter` with
    # that in mind, so no timeout is added in that case.
    has_own_interval = checks_application and "inter" in keywords
    yield Option(("timeout", "check"), () if has_own_interval else (line,))
