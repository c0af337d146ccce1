"""The settings that `lb.certificates.service` takes. This module does no I/O."""

from pathlib import Path

from msgspec import Struct

from lb.certificates.automatic.settings import AcmeSettings


class CertificateSettings(Struct, frozen=True, kw_only=True):
    """Where the certificates of a site with HTTPS come from."""

    source: Path | None = None  # the operator's directory
    retired_hosts: tuple[str, ...] = ()  # their certificates are not kept when the files are gone
    account_file: Path | None = None  # the key of the operator's ACME client; by default next to `source`
    thumbprint: str = ""  # of that key, instead of the file
    acme: AcmeSettings | None = None  # None if gossip-lb orders nothing
    hosts: tuple[str, ...] = ()  # the routed host names that an authority can validate
    redirect: bool = True  # from HTTP to HTTPS
