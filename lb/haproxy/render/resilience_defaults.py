"""The options that keep requests from failing when a server stops, for a backend that a person wrote. Pure.

Each is added only if nothing is said about it: the owner's word counts, also where ours would lose less.
`lb/haproxy/render/templates/haproxy.cfg.j2` explains the same options.
"""

import re
from collections.abc import Container, Iterator
from typing import NamedTuple

from msgspec import Struct

from lb.haproxy.api.old_worker_routing import use_server
from lb.haproxy.config.user_config import Proxy, UserConfig


class Option(NamedTuple):
    """Lines to add unless the owner has one that begins with `words`."""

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
"""For checks that the application answers: one that takes 400 ms is not down."""
RULE = "http-request disable-l7-retry unless { method GET HEAD OPTIONS PUT DELETE TRACE }"
"""No named ACL: the owner may have one of the same name."""
FIRST_CHECK = ("max-spread-checks", "100ms")
"""Limits the delay before a server's first check. A server added at run time would wait a whole `inter`."""
SERVER_KEYWORDS = {
    "inter": "500ms",
    "fastinter": "100ms",
    "fall": "2",
    "rise": "2",
    "observe": "layer4",
    "error-limit": "3",
    "on-error": "mark-down",
}
_UNSEEN = frozenset(("none", "conn-failure"))
"""Values of `retry-on` with which no server gets a request that another one has seen."""
_APPLICATION_CHECK = re.compile(r"(http|tcp|external)-check .*|option \S+(chk|-check)")


class Protection(Struct, frozen=True):
    """What one backend gets: its rules, its other lines, and what each server line needs."""

    rules: tuple[str, ...]
    lines: tuple[str, ...]
    is_checked: bool
    has_cookie: bool
    """Whether each server needs a cookie of its own, or its clients would not stay with it."""
    kept: tuple[str, ...]
    """The owner's lines that stand in place of ours, for a person."""
    lacks: tuple[str, ...]
    """What the backend cannot have, for a person."""


def protect(proxy: Proxy, *, retry_non_idempotent: bool = False) -> Protection:
    """Return what `proxy` lacks."""
    lines: list[str] = []
    kept: list[str] = []
    keywords = proxy.server_keywords()
    for option in (*_check_timeout(proxy, keywords), *OPTIONS):
        if (said := proxy.find(*option.words)) is not None:
            kept.append(f"{' '.join(said.words)} ({said.place})")
        elif proxy.is_http or not option.needs_http:
            lines += option.lines
    lines.append(use_server(proxy.section.name))
    # A server that nobody checks would stay down once an error has marked it so.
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
        lacks=() if proxy.is_http else ("in TCP mode, a request that a dying server had is not sent again",),
    )


def missing_global_lines(file: UserConfig) -> tuple[str, ...]:
    """Return the lines to add to the ``global`` section of `file`."""
    is_set = any(line.words[0] == FIRST_CHECK[0] for line in file.global_lines())
    return () if is_set else (" ".join(FIRST_CHECK),)


def asks_application(proxy: Proxy) -> bool:
    """Return whether a check of a server needs an answer, not only an open port."""
    return any(_APPLICATION_CHECK.fullmatch(" ".join(line.words[:2])) for line in proxy.said)


def _repeats_requests(proxy: Proxy) -> bool:
    """Return whether a request that a server may have seen is sent again, as we or the owner said."""
    said = proxy.find("retry-on")
    return proxy.is_http and (said is None or not _UNSEEN.issuperset(said.words[1:]))


def _check_timeout(proxy: Proxy, keywords: Container[str]) -> Iterator[Option]:
    is_asked = asks_application(proxy)
    line = SLOW_CHECK_TIMEOUT if is_asked else CHECK_TIMEOUT
    # Without a time-out, a check may take as long as the interval: the owner may have chosen that one for it.
    is_timed = is_asked and "inter" in keywords
    yield Option(("timeout", "check"), () if is_timed else (line,))
