"""Recognizes the rules that gossip-lb writes, so that they do not count as the operator's choices."""

from lb.haproxy.backend.cookies import page
from lb.haproxy.backend.defaults import IDEMPOTENT
from lb.haproxy.backend.old_worker_routing import SLOTS_VARIABLE
from lb.haproxy.backend.waiting import script
from lb.haproxy.config.line_values import line_value
from lb.haproxy.config.parser import Line

RETRY_GUARD = ("http-request", "disable-l7-retry", "unless", "idempotent")
"""The template's rule that keeps a request such as a POST from being sent twice."""
AUTHORIZED = "txn.lb_authorized"
"""The variable with which `basic_auth` marks a request that has valid credentials."""
_RETRY_GUARD_VALUES = (line_value(RETRY_GUARD), line_value(f"acl idempotent {IDEMPOTENT}".split()))
_WAIT_ACTIONS = (script.BACKEND_ACTION, script.LIMITS_ACTION, script.WILL_WAIT_ACTION)
_WAIT_CONDITIONS = (script.NO_USABLE_SERVER, script.NOT_STICKY_ACL)


def is_retry_guard(line: Line) -> bool:
    """Return whether `line` is the template's `RETRY_GUARD`, or its unchanged ACL."""
    return line_value(line.words) in _RETRY_GUARD_VALUES


def is_old_worker_rule(line: Line) -> bool:
    """Return whether `line` is the ``use-server`` rule of `old_worker_routing`."""
    return line.words[0] == "use-server" and f"var({SLOTS_VARIABLE})" in line.words


def is_page_cookie_rule(line: Line) -> bool:
    """Return whether `line` is the ``use-server`` rule of `page_cookie`."""
    return line.directive == page.SERVER_RULE


def is_password_rule(line: Line) -> bool:
    """Return whether `line` is the rule with which `basic_auth` responds with 401."""
    return line.words[:2] == ("http-request", "auth") and line.words[-1] == "lb.password"


def is_privacy_rule(line: Line) -> bool:
    """Return whether `line` is the rule with which `basic_auth` keeps a response out of shared caches."""
    return f"var({AUTHORIZED})" in line.words


def is_wait_rule(line: Line) -> bool:
    """Return whether `line` is a rule with which `wait_for_server` tests the backend's servers."""
    directive = line.directive
    return any(text in directive for text in (*_WAIT_ACTIONS, *_WAIT_CONDITIONS))
