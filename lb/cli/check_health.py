"""The part of ``gossip-lb check`` that tries the configured health checks on the running servers."""

from collections.abc import Iterator, Sequence

from lb.haproxy.check_trial import has_plain_check, passes, try_check
from lb.haproxy.config.parsed_config import ParsedConfig
from lb.haproxy.config.proxy import CheckRequest
from lb.haproxy.render.lint import CheckAdvice
from lb.policy.view import Servers, Traffic
from lb.site.verify import Finding

_REDIRECTS = range(300, 400)


def try_health_checks(
    rendered: ParsedConfig, backends: Sequence[str], servers: Servers, advice: CheckAdvice
) -> Iterator[Finding]:
    """Send each backend's HTTP health check to its `servers`. Warn if all fail it, or only redirect it."""
    # A removed server can stay in the worker, in maintenance, although another application has its address.
    servers = {
        name: server
        for name, server in servers.items()
        if server.traffic is not Traffic.MAINTENANCE or name in rendered.addresses
    }
    for backend in backends:
        proxy = rendered.proxies.get(backend)
        request = None if proxy is None or not has_plain_check(proxy) else proxy.check_request
        own = [server for name, server in servers.items() if name.backend == backend and server.address]
        addresses = [server.address for server in sorted(own, key=lambda server: not server.is_usable)]
        if request is not None and addresses:
            yield _summarize(backend, request, try_check(request, addresses), advice)


def _summarize(
    backend: str, request: CheckRequest, statuses: Sequence[int | None], advice: CheckAdvice
) -> Finding:
    host = "no Host header" if request.host is None else f"Host: {request.host}"
    check = f"the health check '{request.method} {request.path}' ({host})"
    where = f"[lb.backend.{backend}]"
    passed = [status for status in statuses if passes(status)]
    failed = (status for status in statuses if not passes(status))
    reasons = ", ".join(
        dict.fromkeys(f"status {status}" if status else "no HTTP response" for status in failed)
    )
    if not passed:
        remedies = (*advice.failing, *advice.not_http) if None in statuses else advice.failing
        what = f"backend {backend}: all servers fail {check} with {reasons}"
        return Finding(what, notes=tuple(each.format(table=where) for each in remedies), is_warning=True)
    if all(status in _REDIRECTS for status in passed):
        remedy = advice.redirected.format(table=where)
        remedies = (
            "a redirect passes even if the application is broken: check a path that answers with 200",
            f"if the application redirects to HTTPS, as Django's SECURE_SSL_REDIRECT does, {remedy}",
        )
        what = f"backend {backend}: {check} gets only redirects (status {passed[0]})"
        return Finding(what, notes=remedies, is_warning=True)
    notes = (f"the other servers fail with {reasons}",) if reasons else ()
    return Finding(f"backend {backend}: {len(passed)} of {len(statuses)} servers pass {check}", notes=notes)
