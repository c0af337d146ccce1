"""Reads from haproxy.cfg what the judge of traffic may do in each backend. No I/O."""

import re
from collections.abc import Mapping

from lb.haproxy.config.parsed_config import ParsedConfig
from lb.haproxy.render.resilience_defaults import forbids_failover
from lb.policy.traffic.inputs import BackendRules

_STATE_FETCH = re.compile(r"\b(?:nbsrv\b(?:\(([^)]*))?|srv_is_up\((?:([^/)]*)/)?)")
"""Matches ``nbsrv(BACKEND)`` and ``srv_is_up(BACKEND/SERVER)``. Without BACKEND, they mean their section."""


def read_rules(config: ParsedConfig | None, eject: Mapping[str, bool | None]) -> dict[str, BackendRules]:
    """Return the rules of the backends in `eject`, which has their settings. None selects the default."""
    proxies = config.proxies if config else {}
    with_fallback = backends_with_own_fallback(config) if config else set()
    rules = {}
    for name, setting in eject.items():
        proxy = proxies.get(name)
        rules[name] = BackendRules(
            may_eject=setting is not False,
            retries_elsewhere=proxy is None or not forbids_failover(proxy),
            has_own_fallback=name in with_fallback,
        )
    return rules


def backends_with_own_fallback(config: ParsedConfig) -> set[str]:
    """Return the backends for which a rule of `config` tests whether their servers are UP."""
    backends = set()
    for section in config.sections:
        for line in section.lines:
            for fetch in _STATE_FETCH.finditer(" ".join(line.words)):
                backends.add(fetch[1] or fetch[2] or section.name)
    return backends
