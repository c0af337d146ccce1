"""Reads from the running haproxy.cfg how each backend behaves. The operator may have edited that file."""

from collections.abc import Mapping

from lb.haproxy.backend import released_lines
from lb.haproxy.backend.choices import affinity_of, has_sticky_sessions
from lb.haproxy.backend.cookies import page
from lb.haproxy.backend.waiting.blockers import state_fetches
from lb.haproxy.backend.waiting.plan import NO_WAIT_LINES
from lb.haproxy.backend.waiting.script import BACKEND_ACTION, NO_SERVER_RULE
from lb.haproxy.config.parsed_config import ParsedConfig
from lb.haproxy.config.parser import Section
from lb.haproxy.config.proxy import Proxy
from lb.policy.holds import BackendTraits
from lb.policy.traffic.inputs import BackendRules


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


def read_rules(config: ParsedConfig | None, eject: Mapping[str, bool]) -> dict[str, BackendRules]:
    """Return what the judge of traffic may do in the backends of `eject`, which says if each may eject."""
    proxies = config.proxies if config else {}
    with_fallback = {fetch.backend for fetch in state_fetches(config.sections if config else ())}
    rules = {}
    for name, may_eject in eject.items():
        proxy = proxies.get(name)
        if config is None or proxy is None:
            rules[name] = BackendRules(may_eject=may_eject, has_own_fallback=name in with_fallback)
            continue
        rules[name] = BackendRules(
            may_eject=may_eject,
            affinity=affinity_of(proxy),
            has_page_cookie=has_page_cookie(proxy),
            has_own_fallback=name in with_fallback,
            may_close_streams=released_lines.has_default_keepalive(
                proxy, is_generated=config.managed is None
            ),
            connect_timeout=proxy.connect_timeout or 0.0,
            is_in_maintenance=proxy.is_in_maintenance,
        )
    return rules


def has_page_cookie(proxy: Proxy) -> bool:
    """Return whether `proxy` follows a page cookie."""
    return proxy.find(*page.SERVER_RULE.split()) is not None


def waits_for_server(proxy: Proxy) -> bool:
    """Return whether the requests of `proxy` wait while it has no server."""
    rules = ("http-request", BACKEND_ACTION), NO_SERVER_RULE.split()
    return any(proxy.find(*words) is not None for words in rules)


def marks_down_on_error(proxy: Proxy) -> bool:
    """Return whether failed requests mark a server DOWN. Unlike `Tuning`, this covers an operator's lines."""
    return "mark-down" in proxy.default_options


def is_managed(backend: Section) -> bool:
    """Return whether gossip-lb's lines in `backend` do more than exempt it from `wait_for_server`."""
    return any(line.directive not in NO_WAIT_LINES for line in backend.lines)


def _may_select_primary(proxy: Proxy) -> bool:
    """Return whether `proxy` is a TCP service whose health check can tell a primary from its replicas."""
    return not proxy.is_http and any(map(proxy.has_option, ("httpchk", "tcp-check", "external-check")))
