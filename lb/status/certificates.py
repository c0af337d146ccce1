"""Reports when the certificates expire, and which routed hosts have no certificate. No I/O."""

import re
from collections.abc import Iterable, Iterator
from functools import partial

from gossip.drain.health_query import Severity
from gossip.serving.exposition import Family, single
from gossip.system.wall_clock import duration
from gossip.text.phrases import counted
from lb.certificates.published import Certificate, CertificateSet, FailedOrder, format_time
from lb.status.model import CertificateReport, Expiry, FindingRow, ProblemKind

DAY = 86_400
EXPIRY_WARNING = 14 * DAY
"""Seconds before its expiry from which a certificate is a warning. ACME clients renew well before that."""


def certificate_warnings(report: CertificateReport) -> Iterator[FindingRow]:
    """Yield what the headline should say about the certificates."""
    finding = partial(FindingRow, ProblemKind.CERTIFICATE, "", severity=Severity.WARNING)
    for each in report.certificates:
        if each.severity is not Severity.OK:
            yield finding(f"certificate for {_first_name(each.names)} {each.text}", severity=each.severity)
    if report.uncovered_hosts:
        yield finding(f"{counted(len(report.uncovered_hosts), 'host')} without a certificate")
    if report.problems:
        yield finding(counted(len(report.problems), "certificate problem"))


def certificate_report(found: CertificateSet, routes: Iterable[str], now: float) -> CertificateReport:
    """Return the report on `found`. `routes` are written like ``shop.example.com/api``."""
    uncovered = uncovered_hosts(found, routes)
    return CertificateReport(
        tuple(_expiry(each, now) for each in sorted(found.certificates, key=lambda each: each.not_after)),
        (*map(_describe_failure, found.failed_orders), *_describe_delays(found), *found.problems),
        uncovered,
        {host: reason for host in uncovered if (reason := found.why_not_ordered(host))},
    )


def uncovered_hosts(found: CertificateSet, routes: Iterable[str]) -> tuple[str, ...]:
    """Return the hosts of `routes` that no certificate covers, in alphabetical order."""
    hosts = {route.partition("/")[0] for route in routes} - {"", "*"}
    return tuple(sorted(host for host in hosts if not found.covers(host)))


def certificate_metrics(found: CertificateSet, report: CertificateReport) -> list[Family]:
    """Return the metrics. Of several certificates with the same first name, the first to expire counts."""
    last_first = sorted(found.certificates, key=lambda each: -each.not_after)
    retries: dict[tuple[str, ...], int] = {
        (each.host, each.kind): int(each.next_attempt) for each in found.failed_orders
    }
    return [
        Family(
            "gossip_lb_certificate_expiry_timestamp_seconds",
            "gauge",
            "When each certificate expires, by its first host name.",
            {_first_name(each.names): int(each.not_after) for each in last_first},
            "name",
        ),
        single(
            "gossip_lb_certificates_expiring",
            "gauge",
            "Certificates with less than 14 days and less than a sixth of their lifetime left.",
            sum(each.severity is not Severity.OK for each in report.certificates),
        ),
        single(
            "gossip_lb_certificate_problems",
            "gauge",
            "Problems with certificate files.",
            len(found.problems),
        ),
        Family(
            "gossip_lb_certificate_retry_timestamp_seconds",
            "gauge",
            "When a failed order is retried.",
            retries,
            ("name", "reason"),
        ),
        single(
            "gossip_lb_hosts_without_certificate",
            "gauge",
            "Routed hosts without a certificate.",
            len(report.uncovered_hosts),
        ),
    ]


def proxy_advice(variable: str) -> str:
    """Return the advice for HAProxy's response to ``get var``, which may name a proxy that ends TLS.

    This is not a warning, because any client can send the header.
    """
    address = re.search(r"value=<([0-9a-f.:]+)>", variable)
    if address is None:
        return ""
    return (
        f"{address[1]} has sent 'X-Forwarded-Proto: https', and HAProxy has replaced that header: "
        "if this is your CDN or proxy, add its network to trusted_proxies"
    )


def _describe_failure(order: FailedOrder) -> str:
    next_attempt = format_time(order.next_attempt)
    return f"cannot order a certificate for {order.host}: {order.reason}; next attempt at {next_attempt}"


def _describe_delays(found: CertificateSet) -> Iterator[str]:
    hosts: dict[tuple[str, ...], list[str]] = {}
    for each in found.delayed_redirects:
        hosts.setdefault(each.peers, []).append(each.host)
    for peers, names in hosts.items():
        yield (
            f"the redirect to HTTPS for {', '.join(names)} waits for a trusted certificate at "
            f"{', '.join(peers)}: set acme_email there, or read 'gossip-lb status' there"
        )


def _expiry(certificate: Certificate, now: float) -> Expiry:
    left = certificate.not_after - now
    days = int(left // DAY)
    if left < 0:
        severity, text = Severity.CRITICAL, "has expired"
    else:
        is_urgent = left < EXPIRY_WARNING and now > certificate.overdue_at  # it may be short-lived
        severity = Severity.WARNING if is_urgent else Severity.OK
        text = f"expires in {counted(days, 'day') if days else 'less than a day'}"
    return Expiry(certificate.names, duration(certificate.not_after), days, severity, text)


def _first_name(names: tuple[str, ...]) -> str:
    return names[0] if names else "no name"
