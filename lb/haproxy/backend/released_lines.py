"""Recognizes the lines that a release has written, so that they do not count as the operator's choices.

A custom template is an edited copy of some release's template, and a running file may be from an earlier
release. The constants are of two kinds, which differ in what a change of templates/haproxy.cfg.j2 requires.
"""

from collections.abc import Iterator

from lb.haproxy.backend.cookies import page, sticky
from lb.haproxy.backend.waiting import script
from lb.haproxy.config.parser import Line, server_options
from lb.haproxy.config.proxy import Proxy

# The text of the current template. Change each value together with the template. A custom template that still
# has the old value then counts as edited by the operator, so `tuning` no longer adjusts that option there.
IDEMPOTENT = "method GET HEAD OPTIONS PUT DELETE TRACE"
RETRY_GUARD = "http-request disable-l7-retry unless idempotent"
RETRY_GUARD_LINES = frozenset((RETRY_GUARD, f"acl idempotent {IDEMPOTENT}"))
_KEEPALIVE = ["option srvtcpka", "srvtcpka-idle 1s", "srvtcpka-intvl 1s", "srvtcpka-cnt 19"]
_RETRIES, _REDISPATCH, _RETRY_ON = "retries 3", "option redispatch 1", "retry-on conn-failure empty-response"
DEFAULT_OPTIONS = (_RETRIES, _REDISPATCH, _RETRY_ON, *_KEEPALIVE)
_FAST_TIMING = {"fastinter": "50ms", "fall": "5"}

# The texts of all releases. If a text changes, add the new one and keep the old one.
_OBSERVE_VALUES = {
    "observe": ("layer4",),
    "error-limit": ("1", "3"),
    "on-error": ("fastinter", "mark-down"),
    "on-marked-down": (),
}
"""The server options about failed requests, each with the values that released templates give it."""
_OLD_WORKER_RULES = ("use-server %[rand,mod(proc.lb_slots)", "use-server %[var(proc.lb_use_")
_WAIT_ACTIONS = (script.BACKEND_ACTION, script.LIMITS_ACTION, script.WILL_WAIT_ACTION)
_WAIT_CONDITIONS = (script.NO_USABLE_SERVER, script.NOT_STICKY_ACL)


def chosen_lines(draft: Proxy, timeout_connect: str) -> Iterator[Line]:
    """Yield the lines of `draft` that can be choices. `choices.read_draft` has the other half of the test."""
    released = (_REDISPATCH, f"timeout connect {timeout_connect}")
    for line in draft.effective_lines:
        if line.words[0] != "default-server" and line.directive not in released:
            yield line


def edited_observe_options(draft: Proxy) -> set[str]:
    """Return the server options about failed requests whose value in `draft` is in no released template."""
    options = server_options(draft.default_options)
    return {key for key, values in _OBSERVE_VALUES.items() if key in options and options[key] not in values}


def has_fast_checks(draft: Proxy) -> bool:
    """Return whether `draft` marks a server DOWN as fast as the current template does."""
    return _FAST_TIMING.items() <= server_options(draft.default_options).items()


def has_only_default_retries(draft: Proxy) -> bool:
    """Return whether the template's ``retries`` is the only such line of `draft`."""
    return [line.directive for line in draft.effective_lines if line.words[0] == "retries"] == [_RETRIES]


def has_default_retry_on(draft: Proxy) -> bool:
    """Return whether `draft` retries the same failures as the current template."""
    line = draft.find("retry-on")
    return line is not None and line.directive == _RETRY_ON


def has_default_keepalive(proxy: Proxy, *, is_generated: bool) -> bool:
    """Return whether the operator leaves it to gossip-lb how long a connection to a silent host lasts."""
    starts = ("option srvtcpka", "option tcpka", "srvtcpka-", "timeout tunnel")
    lines = (line.directive for line in proxy.effective_lines)
    found = [line for line in lines if line.removeprefix("no ").startswith(starts)]
    # The template's ``timeout tunnel`` has a setting as its value, so only its position identifies it: the
    # template must print it above the keepalive lines. The operator's lines follow those.
    if is_generated and found and found[0].startswith("timeout tunnel"):
        del found[0]
    return found == (_KEEPALIVE if proxy.is_http else [])


def is_old_worker_rule(line: Line) -> bool:
    """Return whether `line` is the ``use-server`` rule of `old_worker_routing`."""
    return line.directive.startswith(_OLD_WORKER_RULES)


def is_page_cookie_rule(line: Line) -> bool:
    """Return whether `line` is the ``use-server`` rule of `page_cookie`."""
    return line.directive == page.SERVER_RULE


def is_sticky_cookie_rule(line: Line, proxy: Proxy) -> bool:
    """Return whether `line` is the ``use-server`` rule of `sticky_cookie` in `proxy`."""
    return line.directive == sticky.server_rule(sticky.cookie_name(proxy))


def is_password_rule(line: Line) -> bool:
    """Return whether `line` is the rule with which `basic_auth` responds with 401."""
    return line.words[:2] == ("http-request", "auth") and line.words[-1] == "lb.password"


def is_wait_rule(line: Line) -> bool:
    """Return whether `line` is a rule with which `wait_for_server` tests the backend's servers."""
    directive = line.directive
    return any(text in directive for text in (*_WAIT_ACTIONS, *_WAIT_CONDITIONS))
