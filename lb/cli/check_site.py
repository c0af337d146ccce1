"""The part of ``gossip-lb check`` that concerns certificates."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from gossip.escape import one_line
from lb.cli.check_result import CheckResult
from lb.config import LbConfig
from lb.status.certificates import uncovered_hosts

if TYPE_CHECKING:
    from lb.site.https_files import HttpsFiles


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
    if found.certificates and (missing := uncovered_hosts(found, config.routes)):
        yield CheckResult(f"no certificate covers {', '.join(missing)}", is_warning=True)
    if thumbprint := files.current.thumbprint:
        yield CheckResult(f"ACME challenges are answered for the account with the thumbprint {thumbprint}")
    else:
        yield CheckResult("no ACME account was found, so ACME challenges go to the backends")
