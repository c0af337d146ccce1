"""The parts of ``gossip-lb check`` that concern the web site: health checks and certificates."""

import http.client
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING

from gossip.errors import ConfigError
from gossip.escape import one_line
from lb.cli.check_result import CheckResult
from lb.config import LbConfig
from lb.haproxy.config.user_config import UserConfig
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.routes import ALL
from lb.policy.view import Servers

if TYPE_CHECKING:
    from lb.daemon.https_files import HttpsFiles

TRIAL_TIMEOUT = 2.0
"""Seconds for each step of a trial health check. This equals HAProxy's default timeout for the check."""
MAX_TRIED_SERVERS = 16
"""Maximum number of servers of one backend that are sent the health check."""
_CUSTOM_CHECK_KEYWORDS = frozenset(
    ("ssl", "check-ssl", "port", "addr", "send-proxy", "send-proxy-v2", "proto")
)
"""Server keywords with which HAProxy's health check differs from a plain HTTP request to the server."""


def try_health_checks(config: LbConfig, rendered: bytes, servers: Servers) -> Iterator[CheckResult]:
    """Send each backend's HTTP health check to its `servers`, and warn if every server would fail it.

    `rendered` is the configuration that `config` produces.
    """
    file, render = UserConfig(rendered), config.render
    for backend in config.backends:
        settings = render.settings_of(backend)
        rows = sorted(
            (row for name, row in servers.items() if name.backend == backend), key=attrgetter("is_down")
        )
        addresses = [row.address for row in rows if row.address][:MAX_TRIED_SERVERS]
        if settings.health_check and addresses and _has_plain_check(file, backend):
            with ThreadPoolExecutor(len(addresses)) as pool:
                failures = list(pool.map(partial(_try_server, settings), addresses))
            yield _summarize(backend, settings, failures)


def check_certificates(config: LbConfig, files: "HttpsFiles") -> Iterator[CheckResult]:
    """Report each file, the routed hosts without a certificate, and the ACME account."""
    found, directory = files.certificates, config.https.certificates
    notes = (
        *(one_line(f"{each.source}: {', '.join(each.names)}") for each in found.certificates),
        *(one_line(f"not used: {file}: {reason}") for file, reason in found.unused),
    )
    if found.certificates:
        yield CheckResult(f"certificates are served from {directory}", notes=notes)
    else:
        what = f"{directory} has no certificate yet, so only HTTP is served"
        yield CheckResult(what, notes=notes, is_warning=True)
    for problem in (*found.problems, *filter(None, [files.account_warning])):
        yield CheckResult(one_line(problem), is_warning=True)
    hosts = sorted({route.partition("/")[0] for route in config.routes} - {ALL})
    if found.certificates and (missing := [host for host in hosts if not found.covers(host)]):
        yield CheckResult(f"no certificate covers {', '.join(missing)}", is_warning=True)
    if thumbprint := files.current.thumbprint:
        yield CheckResult(f"ACME challenges are answered for the account with the thumbprint {thumbprint}")
    else:
        yield CheckResult("no ACME account was found, so ACME challenges go to the backends")


def _has_plain_check(file: UserConfig, backend: str) -> bool:
    """Return whether the backend's health check is plain HTTP, with HAProxy's default expectations."""
    try:
        proxy = file.proxy(backend)
    except ConfigError:
        return False
    has_rules = any(proxy.find("http-check", rule) for rule in ("expect", "connect"))
    return not has_rules and _CUSTOM_CHECK_KEYWORDS.isdisjoint(proxy.server_keywords())


def _try_server(settings: BackendSettings, address: str) -> str:
    """Send the health check as HAProxy does. Return why the server fails the check, or "" if it passes."""
    host = settings.health_check_host
    version = f"HTTP/1.1\r\nHost: {host}\r\nConnection: close" if host else "HTTP/1.0"
    connection = http.client.HTTPConnection(address, timeout=TRIAL_TIMEOUT)
    try:
        connection.send(f"{settings.health_check} {version}\r\n\r\n".encode())
        with http.client.HTTPResponse(connection.sock) as response:
            response.begin()
            return "" if 200 <= response.status < 400 else f"status {response.status}"
    except (OSError, http.client.HTTPException):
        return "no HTTP response"
    finally:
        connection.close()


def _summarize(backend: str, settings: BackendSettings, failures: list[str]) -> CheckResult:
    """Return the result for `backend`. `failures` has an entry for each server, which is "" if it passed."""
    host = settings.health_check_host
    check = f"the health check '{settings.health_check}' ({f'Host: {host}' if host else 'no Host header'})"
    reasons = ", ".join(Counter(filter(None, failures)))
    if not all(failures):
        notes = (f"the other servers fail with {reasons}",) if reasons else ()
        passed = f"{failures.count('')} of {len(failures)} servers"
        return CheckResult(f"backend {backend}: {passed} pass {check}", notes=notes)
    advice = (
        f"with this check, every request gets status 503: correct health_check in [lb.backend.{backend}]",
        "if the application accepts only its own host names, as Django does, set health_check_host there",
    )
    what = f"backend {backend}: all servers fail {check} with {reasons}"
    return CheckResult(what, notes=advice, is_warning=True)
