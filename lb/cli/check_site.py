"""The part of ``gossip-lb check`` that concerns certificates."""

from collections.abc import Iterator

from gossip.escape import one_line
from lb.config import LbConfig
from lb.site.https_files import HttpsFiles
from lb.site.verify import Finding
from lb.status.certificates import uncovered_hosts


def check_certificates(config: LbConfig, files: HttpsFiles) -> Iterator[Finding]:
    """Report each file, the routed hosts without a certificate, and the ACME account."""
    found, directory = files.certificates, config.https.certificates
    notes = (
        *(one_line(f"{each.source}: {', '.join(each.names)}") for each in found.certificates),
        *(one_line(f"not used: {file}: {reason}") for file, reason in found.unused),
    )
    if found.certificates:
        yield Finding(f"certificates are served from {directory}", notes=notes)
    else:
        what = f"{directory} has no certificate yet, so only HTTP is served"
        yield Finding(what, notes=notes, is_warning=True)
    for problem in (*found.problems, *filter(None, [files.account_warning])):
        yield Finding(one_line(problem), is_warning=True)
    if found.certificates and (missing := uncovered_hosts(found, config.routes)):
        yield Finding(f"no certificate covers {', '.join(missing)}", is_warning=True)
    if thumbprint := files.current.thumbprint:
        yield Finding(f"ACME challenges are answered for the account with the thumbprint {thumbprint}")
    else:
        yield Finding("no ACME account was found, so ACME challenges go to the backends")
