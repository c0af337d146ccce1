"""Turns the decisions about a backend into lines of haproxy.cfg, and puts those lines in order."""

from collections.abc import Iterator, Sequence

from msgspec import Struct

from lb.haproxy.backend.choices import relies_on_retry
from lb.haproxy.backend.cookies import page, sticky
from lb.haproxy.backend.modes import Mode
from lb.haproxy.backend.old_worker_routing import new_cookie_rule, use_server_rule
from lb.haproxy.backend.released_lines import IDEMPOTENT
from lb.haproxy.backend.tuning import Options, Tuning
from lb.haproxy.config.proxy import Proxy

_RETRY_GUARD = f"http-request disable-l7-retry unless {{ {IDEMPOTENT} }}"
"""Uses an anonymous ACL, because a named ACL could clash with one of the operator's."""
_RENEWAL_COMMENT = "# If an old worker reroutes a client (see use-server), an old date renews the cookie."


class Features(Struct, frozen=True, kw_only=True):
    """What a backend has besides its `Tuning`. A user-managed backend has only `wait_lines`."""

    maintenance_page: str = ""  # the arguments that serve the page, if the backend is in maintenance
    sticky_cookie: str = ""
    page_cookie: str = ""
    cookie_suffix: str = ""  # added to the cookie's name if another backend has the same name
    wait_lines: Sequence[str] = ()
    auth_rules: Sequence[str] = ()


class BackendLines(Struct, frozen=True):
    """The lines of a backend, in the groups that a renderer prints at different positions."""

    tuning: Tuning
    options: list[str]  # a template prints them above `rules`, and a managed block above its servers
    rules: list[str]  # precede the operator's rules, which could end the evaluation of rules
    old_worker_rule: str  # precedes all other ``use-server`` rules; in a managed block, `options` has it
    cookie_server_rules: list[str]


def assemble(name: str, proxy: Proxy | None, tuning: Tuning, features: Features, mode: Mode) -> BackendLines:
    """Return the lines of the backend `name`. `proxy` has its other lines.

    Without `proxy`, the lines are for the *draft*: a first rendering, from which those other lines are read.
    """
    cookie_rules, cookie_server_rules = _cookie_rules(features)
    old_worker_rule, renewal = _old_worker_rules(name, proxy, features)
    retries = [] if tuning.retries is None else [f"retries {tuning.retries}"]
    failover = _failover_lines(tuning)
    non_sticky_options: list[str] = []
    # An option's position has no effect. Each mode keeps its released order, so an upgrade reloads nothing.
    if mode is Mode.USER_MANAGED:
        options = [*retries, *failover, old_worker_rule, *_server_lines(*tuning.checks, tuning.tolerance)]
    else:
        options = [*failover, *_server_lines(*tuning.checks), *retries]  # the template prints the tolerance
        renewal = [_RENEWAL_COMMENT, *renewal] if renewal else []
        if not tuning.is_sticky:  # the template's comment above `options` is about sticky clients
            non_sticky_options = [*(page.REDISPATCH_COMMENT if tuning.redispatch else ()), *options]
            options = []
    phases = {
        "retry guard": [_RETRY_GUARD] if tuning.guards_retries else [],
        "maintenance": _maintenance_rules(features.maintenance_page),
        "cookie": cookie_rules,
        "options": non_sticky_options,
        "cookie renewal": renewal,
        "waiting": features.wait_lines,  # the second pass of a waiting request skips all later rules
        "password": features.auth_rules,
    }
    rules = [rule for phase in phases.values() for rule in phase]
    return BackendLines(tuning, options, rules, old_worker_rule, cookie_server_rules)


def format_options(options: Options) -> str:
    """Return server options as the words of a ``default-server`` line."""
    return " ".join(f"{key} {value}" for key, value in options.items())


def _server_lines(*groups: Options) -> list[str]:
    return [f"default-server {format_options(options)}" for options in groups if options]


def _failover_lines(tuning: Tuning) -> Iterator[str]:
    if tuning.redispatch is not None:
        yield f"option redispatch {tuning.redispatch}"
    if tuning.retry_on:
        yield f"retry-on {' '.join(tuning.retry_on)}"
    if tuning.keepalive:
        yield "option srvtcpka"
        yield from (f"{keyword} {value}" for keyword, value in tuning.keepalive.items())
    yield from (f"timeout {name} {value}" for name, value in tuning.timeouts.items())


def _maintenance_rules(arguments: str) -> list[str]:
    rules = ["# maintenance: respond without a server.", f"http-request return status 503 {arguments}"]
    return rules if arguments else []


def _cookie_rules(features: Features) -> tuple[list[str], list[str]]:
    """Return the rules that read and set the cookie, and the ``use-server`` rules that follow it."""
    if features.sticky_cookie:
        own_name = features.sticky_cookie + features.cookie_suffix
        return [*sticky.rules(features.sticky_cookie, own_name)], [sticky.server_rule(own_name)]
    if features.page_cookie:
        return [*page.rules(features.page_cookie + features.cookie_suffix)], [page.SERVER_RULE]
    return [], []


def _old_worker_rules(name: str, proxy: Proxy | None, features: Features) -> tuple[str, list[str]]:
    """Return the rule that reroutes an old worker's request, and any rule that renews its sticky cookie."""
    if proxy is None:
        return use_server_rule(name), []
    sample, retries = sticky.server_sample(proxy), relies_on_retry(proxy)
    rule = use_server_rule(name, page.SERVER if features.page_cookie else sample, relies_on_retry=retries)
    if not sample or not sticky.is_hidden_from_servers(proxy):
        return rule, []  # a second Cookie header confuses some applications
    return rule, [new_cookie_rule(name, sample, sticky.cookie_name(proxy), relies_on_retry=retries)]
