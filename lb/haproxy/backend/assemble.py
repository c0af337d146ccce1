"""Turns the decisions about a backend into lines of haproxy.cfg, and puts those lines in order."""

from collections.abc import Iterator, Sequence

from msgspec import Struct

from lb.haproxy.backend.choices import relies_on_retry
from lb.haproxy.backend.cookies import page, sticky
from lb.haproxy.backend.defaults import IDEMPOTENT, Options, Redispatch, option_words
from lb.haproxy.backend.old_worker_routing import new_cookie_rule, use_server_rule
from lb.haproxy.backend.tuning import Tuning
from lb.haproxy.config.proxy import Proxy

_RETRY_GUARD = f"http-request disable-l7-retry unless {{ {IDEMPOTENT} }}"
"""Uses an anonymous ACL, because a named ACL could clash with one of the operator's."""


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
    options: list[str]  # retries, keepalive and timeouts
    rules: list[str]  # precede the operator's rules, which could end the evaluation of rules
    old_worker_rule: str  # precedes all other ``use-server`` rules
    cookie_server_rules: list[str]


def assemble(name: str, proxy: Proxy | None, tuning: Tuning, features: Features) -> BackendLines:
    """Return the lines of the backend `name`. `proxy` has its other lines.

    Without `proxy`, the lines are for the *draft*: a first rendering, from which those other lines are read.
    """
    cookie_rules, cookie_server_rules = _cookie_rules(features)
    old_worker_rule, renewal = _old_worker_rules(name, proxy, tuning, features)
    phases = {
        "retry guard": [_RETRY_GUARD] if tuning.guards_retries else [],
        "maintenance": _maintenance_rules(features.maintenance_page),
        "cookie": cookie_rules,
        "cookie renewal": renewal,
        "password": features.auth_rules,  # a 401 needs no server, so it must not wait
        "waiting": features.wait_lines,  # the second pass of a waiting request skips all later rules
    }
    rules = [rule for phase in phases.values() for rule in phase]
    return BackendLines(tuning, list(_option_lines(tuning)), rules, old_worker_rule, cookie_server_rules)


def default_server_lines(*groups: Options) -> list[str]:
    """Return a ``default-server`` line for each of the `groups` that has any server option."""
    return [" ".join(("default-server", *option_words(options))) for options in groups if options]


def _option_lines(tuning: Tuning) -> Iterator[str]:
    if tuning.retries is not None:
        yield f"retries {tuning.retries}"
    if tuning.redispatch is not None:
        yield f"option redispatch {tuning.redispatch}"
    if tuning.retry_on:
        yield f"retry-on {tuning.retry_on}"
    yield from tuning.keepalive
    yield from (f"timeout {name} {value}" for name, value in tuning.timeouts.items())


def _maintenance_rules(arguments: str) -> list[str]:
    rules = ["# maintenance: respond without a server.", f"http-request return status 503 {arguments}"]
    return rules if arguments else []


def _cookie_rules(features: Features) -> tuple[list[str], list[str]]:
    """Return the rules that read and set the cookie, and the ``use-server`` rules that follow it."""
    if features.sticky_cookie:
        own_name = features.sticky_cookie + features.cookie_suffix
        return [*sticky.rules(features.sticky_cookie, own_name)], []
    if features.page_cookie:
        return [*page.rules(features.page_cookie + features.cookie_suffix)], [page.SERVER_RULE]
    return [], []


def _old_worker_rules(
    name: str, proxy: Proxy | None, tuning: Tuning, features: Features
) -> tuple[str, list[str]]:
    """Return the rule that reroutes an old worker's request, and any rule that renews its sticky cookie."""
    if proxy is None:
        return use_server_rule(name), []
    sample = sticky.server_sample(proxy)
    retries = relies_on_retry(proxy) and tuning.redispatch is not Redispatch.NEVER
    rule = use_server_rule(name, page.SERVER if features.page_cookie else sample, relies_on_retry=retries)
    if not sample or not sticky.is_hidden_from_servers(proxy):
        return rule, []  # a second Cookie header confuses some applications
    return rule, [new_cookie_rule(name, sample, sticky.cookie_name(proxy), relies_on_retry=retries)]
