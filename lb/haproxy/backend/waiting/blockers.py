"""Finds the operator's lines that keep a backend from using the waiting listener.

Only the first pass knows the client's connection and variables, and only the second pass knows the server. A
*blocker* is a line that a second pass, or the backup server that leads to it, would give another meaning.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from lb.haproxy.backend.rule_kinds import is_privacy_rule, is_wait_rule
from lb.haproxy.config.parser import BACKEND_SECTIONS, Line, Section
from lb.haproxy.config.proxy import Proxy
from lb.haproxy.config.user_config import RESPONSE_RULES

_SERVER_CHOICE = ("balance", "use-server", "stick", "default-server", "server", "server-template")
_SECOND_PASS_LINES = (*_SERVER_CHOICE, "tcp-request", "tcp-response", "force-persist", "ignore-persist")
_CLIENT_STATE = re.compile(
    r"\bvar\((?:txn|req|sess)\.|\bssl_(?:fc|c_)|send-proxy-v2-ssl|proxy-v2-options|capture\.req|%ID\b"
    r"|\bunique-id|\bcache-store|\bsc\d?_|\bsc-(?:inc|set|add)|\b(?:fe|so)_(?:name|id)\b"
)
"""Matches what only the first pass knows."""
_SERVER_STATE = re.compile(r"%(?:\{[^}]*\})?s[ip]?\b|\bsrv_(?:name|id)\b|\bbc_")
"""Matches what only the second pass knows."""
_SERVER_HEADER = re.compile(f"-header .*(?:{_SERVER_STATE.pattern})")
_NAMED_BY_CLIENT = re.compile(r"use-server .?%\[(?:req\.|hdr|cook|url|path)(?!.*,map)")
"""Matches a server's name that a client can choose, and that could therefore be the backup server's."""
_COUNTER = re.compile(r"track-sc\(?(\d+)")
_BLOCKING_LINES = (
    *(("option", name) for name in ("allbackups", "originalto", "forwarded")),
    *(("http-request", name) for name in ("set-timeout", "set-dst", "set-dst-port")),
    *(("redirect",), ("tcp-request", "content"), ("use-fcgi-app",)),
)
_BLOCKING_OPTIONS = frozenset(("backup", "track", "redir", "socks4", "namespace", "source", "crt"))
"""With ``crt``, the listener would let any local process use HAProxy's client certificate."""
_STICK_COUNTERS = ("2", "1", "0")
"""HAProxy's stick counters. Operators rarely use the highest, so the listener prefers it."""
_STATE_FETCH = re.compile(
    r"\b(?:(?:nbsrv|be_conn_free|connslots)\b(?:\((?P<counted>[^)]*))?|(?P<one>srv_is_up)\((?:([^/)]*)/)?)"
)
"""Matches ``nbsrv(BACKEND)`` and ``srv_is_up(BACKEND/SERVER)``. Without BACKEND, they mean their section."""
_COUNTING_CONVERTER = re.compile(r",nbsrv\b")
"""Matches ``nbsrv`` as a converter, which takes the backend's name from the request."""


class StateFetch(NamedTuple):
    """A `line` that tests whether the servers of `backend` are UP: all of them if it `counts_servers`."""

    backend: str
    line: Line
    counts_servers: bool


def state_fetches(sections: Sequence[Section]) -> Iterator[StateFetch]:
    """Yield the operator's tests of whether servers are UP. The rules of `wait_for_server` do not count."""
    backends = [section.name for section in sections if section.keyword in BACKEND_SECTIONS]
    for section in sections:
        for line in section.lines:
            if _COUNTING_CONVERTER.search(line.directive):
                yield from (StateFetch(backend, line, counts_servers=True) for backend in backends)
            for fetch in _STATE_FETCH.finditer(line.directive):
                if not is_wait_rule(line):
                    yield StateFetch(fetch["counted"] or fetch[3] or section.name, line, not fetch["one"])


def find_blockers(proxy: Proxy, frontends: Sequence[Proxy]) -> Iterator[Line]:
    """Yield the blockers among the lines of the backend `proxy` and of its `frontends`."""
    for frontend in (each for each in frontends if each != proxy):
        yield from _headers_that_name_the_server(frontend)
    for words in _BLOCKING_LINES:
        line = proxy.find(*words)
        if line is not None and line.words[0] != "no":
            yield line
    own_lines = set(proxy.section.lines)
    for line in (*proxy.effective_lines, *proxy.section.lines):
        # The rules of a ``defaults`` section run before a rule could skip them.
        is_inherited_rule = line.words[0] in ("http-request", *RESPONSE_RULES) and line not in own_lines
        if is_inherited_rule or _disturbs_choice_of_server(line):
            yield line
    for keyword in RESPONSE_RULES:  # all rules of one kind run in the same pass
        needs_second_pass = rule_that_reads_server(proxy, keyword)
        if needs_second_pass and _rule_that_reads(proxy, keyword, _CLIENT_STATE):
            yield needs_second_pass
    if not free_counters([*frontends, proxy]):
        yield _counter_rules([*frontends, proxy])[_STICK_COUNTERS[0]]


def _headers_that_name_the_server(frontend: Proxy) -> Iterator[Line]:
    for keyword in RESPONSE_RULES:
        if rule := _rule_that_reads(frontend, keyword, _SERVER_HEADER):
            yield rule


def _disturbs_choice_of_server(line: Line) -> bool:
    """Return whether `line` needs the first pass to reach a server, or would affect the backup server."""
    keyword = line.words[0]
    if keyword in _SECOND_PASS_LINES and _CLIENT_STATE.search(line.directive):
        return True
    if _NAMED_BY_CLIENT.match(" ".join(line.words[:2])):
        return True
    if keyword == "default-server":
        return not _BLOCKING_OPTIONS.isdisjoint(line.words)
    return keyword in ("server", "server-template") and "backup" in line.words[3:]


def free_counters(proxies: Iterable[Proxy]) -> list[str]:
    """Return the numbers of the stick counters that `proxies` do not use, the preferred one first."""
    used = _counter_rules(proxies)
    return [counter for counter in _STICK_COUNTERS if counter not in used]


def _counter_rules(proxies: Iterable[Proxy]) -> dict[str, Line]:
    """Return a rule for each stick counter that `proxies` use. HAProxy ignores a counter's second rule."""
    lines = (line for proxy in proxies for line in proxy.effective_lines)
    return {number: line for line in lines for number in _COUNTER.findall(line.directive)}


def rule_that_reads_server(proxy: Proxy, keyword: str) -> Line | None:
    """Return the first rule with `keyword` that needs the server, and so must run in the second pass."""
    return _rule_that_reads(proxy, keyword, _SERVER_STATE)


def _rule_that_reads(proxy: Proxy, keyword: str, values: re.Pattern[str]) -> Line | None:
    rules = (line for line in proxy.effective_lines if line.words[0] == keyword and not is_privacy_rule(line))
    return next((line for line in rules if values.search(line.directive)), None)
