"""Reads from the running haproxy.cfg how each backend behaves. The operator may have edited that file."""

from collections.abc import Mapping

from lb.haproxy.backend import defaults
from lb.haproxy.backend.choices import affinity_of, has_sticky_sessions, keepalive_option
from lb.haproxy.backend.cookies import page
from lb.haproxy.backend.waiting.blockers import state_fetches
from lb.haproxy.backend.waiting.passes import DEFAULT_SERVER_ID
from lb.haproxy.backend.waiting.plan import NO_WAIT_LINES
from lb.haproxy.backend.waiting.script import BACKEND_ACTION, NO_SERVER_RULE
from lb.haproxy.config.line_values import line_value
from lb.haproxy.config.parsed_config import ParsedConfig
from lb.haproxy.config.parser import Section, server_options
from lb.haproxy.config.proxy import Proxy
from lb.policy.holds import BackendTraits
from lb.policy.traffic.inputs import BackendRules, Eject


def read_traits(config: ParsedConfig | None, backend: str) -> BackendTraits:
    """Return the traits of `backend`. While `config` is unknown, assume that maintenance aborts requests."""
    proxy = config.proxies.get(backend) if config else None
    if proxy is None:
        return BackendTraits(may_abort_requests=config is None)
    return BackendTraits(
        has_sessions=has_sticky_sessions(proxy) or has_page_cookie(proxy),
        requests_wait=waits_for_server(proxy),
        may_select_primary=_may_select_primary(proxy),
        may_abort_requests=proxy.aborts_requests,
    )


def read_rules(config: ParsedConfig | None, eject: Mapping[str, Eject]) -> dict[str, BackendRules]:
    """Return what the judge of traffic may do in the backends of `eject`, which has their settings."""
    proxies = config.proxies if config else {}
    with_fallback = {fetch.backend for fetch in state_fetches(config.sections if config else ())}
    rules = {}
    for name, level in eject.items():
        proxy = proxies.get(name)
        if config is None or proxy is None:
            rules[name] = BackendRules(eject=level, has_own_fallback=name in with_fallback)
            continue
        rules[name] = BackendRules(
            eject=level,
            affinity=affinity_of(proxy),
            has_page_cookie=has_page_cookie(proxy),
            has_own_fallback=name in with_fallback,
            waits_by_default=waits_by_default(proxy),
            waits_if_unreachable=_waits_if_unreachable(proxy),
            may_close_streams=_has_default_keepalive(proxy, is_generated=config.managed is None),
            connect_timeout=proxy.connect_timeout or 0.0,
            check_interval=proxy.check_interval,
        )
    return rules


def has_page_cookie(proxy: Proxy) -> bool:
    """Return whether `proxy` follows a page cookie."""
    return proxy.find(*page.SERVER_RULE.split()) is not None


def waits_for_server(proxy: Proxy) -> bool:
    """Return whether the requests of `proxy` wait while it has no server."""
    rules = ("http-request", BACKEND_ACTION), NO_SERVER_RULE.split()
    return any(proxy.find(*words) is not None for words in rules)


def waits_by_default(proxy: Proxy) -> bool:
    """Return whether the requests of `proxy` wait although `wait_for_server` is not set."""
    return any(line.words[3:5] == ("id", str(DEFAULT_SERVER_ID)) for line in proxy.section.lines)


def marks_down_on_error(proxy: Proxy) -> bool:
    """Return whether failed requests mark a server DOWN. Unlike `Tuning`, this covers an operator's lines."""
    return server_options(proxy.default_options).get("on-error") == "mark-down"


def is_managed(backend: Section) -> bool:
    """Return whether gossip-lb's lines in `backend` do more than exempt it from `wait_for_server`."""
    return any(line.directive not in NO_WAIT_LINES for line in backend.lines)


def _waits_if_unreachable(proxy: Proxy) -> bool:
    """Return whether the requests of `proxy` should wait, and not keep connecting, in a network outage."""
    return marks_down_on_error(proxy) if waits_by_default(proxy) else waits_for_server(proxy)


def _has_default_keepalive(proxy: Proxy, *, is_generated: bool) -> bool:
    """Return whether the operator leaves it to gossip-lb how long a connection to a silent host lasts."""
    tunnel_lines = [line for line in proxy.effective_lines if line.words[:2] == ("timeout", "tunnel")]
    # The template has one such line in ``defaults``, whose value is a setting.
    is_template_line = is_generated and len(tunnel_lines) == 1 and tunnel_lines[0] not in proxy.section.lines
    if tunnel_lines and not is_template_line:
        return False
    timings = [proxy.find(keyword) for keyword in defaults.KEEPALIVE]
    if not proxy.is_http:
        return keepalive_option(proxy) is None and not any(timings)
    has_default_timings = all(line and line_value(line.words) in defaults.LINE_VALUES for line in timings)
    return keepalive_option(proxy) is True and has_default_timings


def _may_select_primary(proxy: Proxy) -> bool:
    """Return whether `proxy` is a TCP service whose health check can tell a primary from its replicas."""
    return not proxy.is_http and any(map(proxy.has_option, ("httpchk", "tcp-check", "external-check")))
