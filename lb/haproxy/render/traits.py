"""Reads from haproxy.cfg how a backend treats its drained and failed servers. No I/O."""

from lb.haproxy.api.old_worker_routing import is_use_server_rule
from lb.haproxy.config.parsed_config import ParsedConfig
from lb.haproxy.config.proxy import Proxy
from lb.haproxy.config.wait_for_server import waits_for_server
from lb.haproxy.render.page_cookie import PAGE_SERVER_RULE
from lb.policy.holds import BackendTraits
from lb.policy.traffic.inputs import Affinity

_UNHASHED = ("roundrobin", "static-rr", "leastconn", "first", "random")
"""The algorithms of ``balance`` that ignore the request and its client."""


def read_traits(config: ParsedConfig | None, backend: str) -> BackendTraits:
    """Return the traits of `backend`. While `config` is unknown, assume that maintenance aborts requests."""
    proxy = config.proxies.get(backend) if config else None
    if proxy is None:
        return BackendTraits(may_abort_requests=config is None)
    return BackendTraits(
        has_sessions=_has_persistence(proxy) or has_page_cookie(proxy),
        requests_wait=waits_for_server(proxy),
        may_select_primary=_may_select_primary(proxy),
        may_abort_requests=proxy.aborts_requests,
    )


def affinity_of(proxy: Proxy) -> Affinity:
    """Return what ties the requests of `proxy` to its servers."""
    balance = proxy.find("balance")
    algorithm = "".join(balance.words[1:2]) if balance else ""
    if algorithm and not algorithm.startswith(_UNHASHED):
        return Affinity.HASH
    return Affinity.SESSION if _has_persistence(proxy) else Affinity.NONE


def has_page_cookie(proxy: Proxy) -> bool:
    """Return whether `proxy` follows a page cookie. Pages are balanced, so it does not count as affinity."""
    return proxy.find(*PAGE_SERVER_RULE.split()) is not None


def _may_select_primary(proxy: Proxy) -> bool:
    """Return whether `proxy` is a TCP service whose health check can tell a primary from its replicas."""
    return not proxy.is_http and any(map(proxy.has_option, ("httpchk", "tcp-check", "external-check")))


def _has_persistence(proxy: Proxy) -> bool:
    """Return whether a rule of `proxy` ties clients to a server, even while that server is drained."""
    lines = (line.words for line in proxy.effective_lines)
    rules = (words for words in lines if words[0] in ("cookie", "stick", "persist", "use-server"))
    return any(" ".join(words) != PAGE_SERVER_RULE for words in rules if not is_use_server_rule(words))
