"""Reads what the operator has set in a backend and its ``defaults`` section."""

from collections.abc import Iterable, Iterator, Mapping, Set

from msgspec import Struct
from msgspec.structs import replace

from lb.haproxy.backend import defaults
from lb.haproxy.backend.rule_kinds import is_old_worker_rule, is_page_cookie_rule
from lb.haproxy.config.line_values import line_value, option_values
from lb.haproxy.config.parser import Line, server_options, split_words, unquoted
from lb.haproxy.config.proxy import Proxy
from lb.policy.traffic.inputs import Affinity

OBSERVE_KEYWORDS = frozenset(("observe", "error-limit", "on-error"))
"""The server options with which failed requests affect a server's health."""
_TIMING_KEYWORDS = frozenset(
    ("inter", "fastinter", "downinter", "fall", "rise", *OBSERVE_KEYWORDS, "on-marked-down", "on-marked-up")
)
"""The server options that decide when a server changes its state, or attach an action to that change."""
_FIRST_OPTION = {"default-server": 1, "server": 3, "server-template": 4}
"""The index of the first server option in each kind of line."""
_UNHASHED = ("roundrobin", "static-rr", "leastconn", "first", "random")
"""The algorithms of ``balance`` that ignore the request and its client."""


class Choices(Struct, frozen=True, kw_only=True):
    """The operator's choices for one backend. A ``has_`` field says that the operator has set that option."""

    is_http: bool
    affinity: Affinity
    pins_requests: bool  # requests stay with their server even if that server is DOWN
    has_retries: bool
    has_redispatch: bool
    has_retry_on: bool
    may_resend: bool  # HAProxy may retry a request that a server has already received
    keepalive_option: bool | None  # whether the operator has turned TCP keepalive on or off
    keepalive_keywords: Set[str]  # such as "srvtcpka-idle"
    suits_keepalive: bool  # closing a silent connection leads to a retry
    takes_sni_from_request: bool  # a client can make the TLS handshake with a healthy server fail
    is_checked: bool
    has_check_timing: bool  # ``timeout check``, or any of `_TIMING_KEYWORDS`
    server_options: Mapping[str, str]  # from the operator's ``default-server`` lines
    server_keywords: Set[str]  # the names of `server_options`, and of the template's edits about being DOWN
    timeouts: Set[str]  # such as "connect"


def read_choices(proxy: Proxy) -> Choices:
    """Return the choices in `proxy`, all of whose lines are the operator's, as in a user-managed file."""
    retry_on = proxy.find("retry-on")
    never_resends = retry_on is not None and {"none", "conn-failure"}.issuperset(retry_on.words[1:])
    return Choices(
        is_http=proxy.is_http,
        affinity=affinity_of(proxy),
        pins_requests=proxy.pins_requests,
        has_retries=proxy.find("retries") is not None,
        has_redispatch=proxy.find("option", "redispatch") is not None,
        has_retry_on=retry_on is not None,
        may_resend=proxy.is_http and not never_resends,
        keepalive_option=keepalive_option(proxy),
        keepalive_keywords={keyword for keyword in defaults.KEEPALIVE if proxy.find(keyword)},
        suits_keepalive=_suits_keepalive(proxy),
        takes_sni_from_request=_takes_sni_from_request(proxy),
        # HAProxy rejects a check on a server that tracks another server.
        is_checked=proxy.server_keywords().isdisjoint(("no-check", "track")),
        has_check_timing=any(_check_timing_lines(proxy)),
        server_options=server_options(proxy.default_options),
        server_keywords=proxy.server_keywords(),
        timeouts={name for name in ("connect", "queue", "tarpit", "tunnel") if proxy.find("timeout", name)},
    )


def read_draft(draft: Proxy, own_lines: Iterable[str], timeout_connect: str) -> Choices:
    """Return the choices in a generated backend. `draft` is what the template prints without any `Tuning`.

    `own_lines` come from the settings, and count even if they repeat a default. A line of the template counts
    only if the operator has edited it. `timeout_connect` is the value that the template was given.

    For retries and check timing, a line that is missing from the template is an edit too.
    """
    own = set(map(split_words, own_lines))
    unedited = {*defaults.LINE_VALUES, line_value(("timeout", "connect", timeout_connect))}

    def is_choice(line: Line) -> bool:
        is_edit = line.words[0] != "default-server" and line_value(line.words) not in unedited
        return is_edit or line.words in own

    choices = read_choices(replace(draft, effective_lines=tuple(filter(is_choice, draft.effective_lines))))
    retry_on = draft.find("retry-on")
    options = option_values(server_options(draft.default_options))
    edited = {key for key, value in option_values(defaults.FAST_CHECKS).items() if options.get(key) != value}
    has_own_timing = not _TIMING_KEYWORDS.isdisjoint(choices.server_options)
    edited_options = options.keys() & (edited & OBSERVE_KEYWORDS | {"on-marked-down", "slowstart"})
    return replace(
        choices,
        has_retries=choices.has_retries or draft.find("retries") is None,
        has_retry_on=retry_on is None or line_value(retry_on.words) not in unedited,
        takes_sni_from_request=_takes_sni_from_request(draft),
        has_check_timing=has_own_timing or not edited.isdisjoint(("fastinter", "fall")),
        server_keywords=choices.server_keywords | edited_options,
    )


def overriding_lines(proxy: Proxy, choices: Choices) -> Iterator[Line]:
    """Yield the lines of a user-managed `proxy` that take the place of a default."""
    is_default = {
        "retries": True,
        "option redispatch": not choices.pins_requests,
        "retry-on": choices.is_http,
        **dict.fromkeys(("option srvtcpka", *defaults.KEEPALIVE), choices.suits_keepalive),
    }
    yield from filter(None, (proxy.find(*start.split()) for start in is_default if is_default[start]))
    yield from _check_timing_lines(proxy)


def affinity_of(proxy: Proxy) -> Affinity:
    """Return what ties the requests of `proxy` to its servers."""
    balance = proxy.find("balance")
    algorithm = "".join(balance.words[1:2]) if balance else ""
    if algorithm and not algorithm.startswith(_UNHASHED):
        return Affinity.HASH
    return Affinity.SESSION if has_sticky_sessions(proxy) else Affinity.NONE


def has_sticky_sessions(proxy: Proxy) -> bool:
    """Return whether a rule ties clients to a server. A page cookie does not, because pages are balanced.

    ``persist`` is ``persist rdp-cookie``. The unrelated ``option persist`` is `Proxy.pins_requests`.
    """
    rules = _placement_rules(proxy, "cookie", "stick", "persist", "use-server")
    return not all(map(is_page_cookie_rule, rules))


def relies_on_retry(proxy: Proxy) -> bool:
    """Return whether an old worker should leave a crashed server to HAProxy's retry.

    That retry takes seconds, but rerouting would also move the clients that a hash or a rule has placed.
    """
    if not _fails_over(proxy, "conn-failure"):
        return False
    if affinity_of(proxy) is Affinity.HASH:  # any other type of hash chooses the crashed server again
        hash_type = proxy.find("hash-type")
        return hash_type is not None and "consistent" in hash_type.words
    return any(_placement_rules(proxy, "stick", "use-server"))


def keepalive_option(proxy: Proxy) -> bool | None:
    """Return whether `proxy` turns TCP keepalive to its servers on or off, or None if it does neither."""
    for line in reversed(proxy.effective_lines):
        if line.words[-2:] in (("option", "srvtcpka"), ("option", "tcpka")):
            return line.words[0] != "no"
    return None


def _placement_rules(proxy: Proxy, *keywords: str) -> Iterator[Line]:
    """Yield the lines with one of `keywords`, except the rule that applies only in an old worker."""
    lines = (line for line in proxy.effective_lines if line.words[0] in keywords)
    return (line for line in lines if not is_old_worker_rule(line))


def _takes_sni_from_request(proxy: Proxy) -> bool:
    # From HAProxy 3.3, a server without ``sni`` gets the request's host.
    options = server_options(proxy.default_options)
    return "ssl" in options and not unquoted(options.get("sni", "")).startswith("str(")


def _suits_keepalive(proxy: Proxy) -> bool:
    # Without a retry at another server, closing a connection would fail a request that might still succeed.
    never_retries = any(line.directive == "http-request disable-l7-retry" for line in proxy.effective_lines)
    return proxy.is_http and not never_retries and _fails_over(proxy, "empty-response")


def _fails_over(proxy: Proxy, failure: str) -> bool:
    """Return whether the lines allow a retry at another server after `failure`, a value of ``retry-on``."""
    retry_on, retries = proxy.find("retry-on"), proxy.find("retries")
    if retry_on is not None and {failure, "all-retryable-errors"}.isdisjoint(retry_on.words):
        return False
    if retries is not None and line_value(retries.words)[-1] == 0:
        return False
    redispatch = proxy.find("option", "redispatch")
    if redispatch is None:
        return not proxy.pins_requests
    return redispatch.words[0] != "no" and line_value(redispatch.words)[-1] != defaults.Redispatch.NEVER


def _check_timing_lines(proxy: Proxy) -> Iterator[Line]:
    """Yield the lines that decide how soon a server of `proxy` is marked DOWN or UP."""
    # Each check of a hung server lasts this long, so another ``fall`` would change the operator's total.
    if timeout := proxy.find("timeout", "check"):
        yield timeout
    static_servers = (line for line in proxy.section.lines if line.words[0] == "server")
    for line in (*proxy.effective_lines, *static_servers):
        start = _FIRST_OPTION.get(line.words[0])
        if start is not None and not _TIMING_KEYWORDS.isdisjoint(server_options(line.words[start:])):
            yield line
