"""What the status says about a set of certificates."""

from pathlib import Path

from gossip.drain.health_query import Severity
from lb.certificates.published import Certificate, CertificateSet
from lb.status.certificates import DAY, certificate_report, certificate_warnings


def certificate(name: str, days: float) -> Certificate:
    return Certificate(path=Path(), names=(name,), not_after=days * DAY, not_before=(days - 90) * DAY)


def test_report_names_what_expires_first_and_everything_that_needs_attention():
    certificates = certificate("a.test", 14), certificate("a.test", 13.9), certificate("*.b.test", -0.1)
    found = CertificateSet(certificates, ("a problem",))
    report = certificate_report(found, ["a.test/api", "x.b.test", "c.test", "/static", "*"], 0)
    assert [each.days_left for each in report.certificates] == [-1, 13, 14]
    assert [(line.severity, line.text) for line in certificate_warnings(report)] == [
        (Severity.CRITICAL, "certificate for *.b.test has expired"),
        (Severity.WARNING, "certificate for a.test expires in 13 days"),
        (Severity.WARNING, "1 host without a certificate"),
        (Severity.WARNING, "1 certificate problem"),
    ]
