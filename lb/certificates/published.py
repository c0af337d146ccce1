"""The immutable values that `lb.certificates.service` publishes. This module does no I/O."""

import re
from collections.abc import Container
from dataclasses import dataclass, field
from datetime import UTC, datetime
from enum import Enum, IntEnum, auto
from pathlib import Path

from msgspec import Struct

from lb.certificates.automatic.settings import why_not_ordered
from lb.certificates.settings import CertificateSettings

CRT_LISTS_NAME = ".lb.crt-lists"
CRT_LIST_PATH = re.compile(rf"/{re.escape(CRT_LISTS_NAME)}/([0-9a-f]{{32}})\b")
"""Matches the end of the path of a crt-list that gossip-lb has written. The group is the list's name."""
RENEWAL_MARGIN = 1 / 6
"""The part of its lifetime in which a certificate is overdue. ACME clients renew when a third is left."""
HANDOVER_TIME = 600.0
"""Seconds before its expiry at which an overdue certificate gives way to any other that is as trusted."""


class Trust(IntEnum):
    """How likely it is that clients accept a certificate's issuer. A higher value is better."""

    SELF_SIGNED = 0
    STAGING = 1  # from Let's Encrypt's test server
    NO_ISSUER = 2  # signed by a CA whose certificate is not in the chain
    CHAINED = 3


class Origin(Enum):
    """Who has obtained a certificate."""

    OPERATOR = auto()  # it is from the directory in the setting `certificates`
    ORDERED = auto()  # gossip-lb has ordered it


class Certificate(Struct, frozen=True, kw_only=True):
    """A certificate that HAProxy can load from `path`. Times are seconds since 1970."""

    path: Path  # the combined PEM file, whose content never changes
    names: tuple[str, ...]  # in lower case; after `select`, only the names for which it is served
    not_after: float
    not_before: float = 0.0
    key_type: str = ""
    trust: Trust = Trust.CHAINED
    origin: Origin = Origin.OPERATOR
    source: str = ""  # the file from which the certificate was read
    is_kept: bool = False  # no file has the certificate any more
    exceptions: tuple[str, ...] = ()  # hosts under its wildcards that have a better certificate

    def is_valid_at(self, now: float) -> bool:
        """Return whether `now` is within the validity period."""
        return self.not_before <= now <= self.not_after

    def is_trusted_at(self, now: float) -> bool:
        """Return whether nothing suggests that clients reject the certificate at `now`."""
        return self.trust is Trust.CHAINED and self.is_valid_at(now)

    @property
    def overdue_at(self) -> float:
        """The time from which only `RENEWAL_MARGIN` of the lifetime is left."""
        return self.not_after - (self.not_after - self.not_before) * RENEWAL_MARGIN

    @property
    def handover_at(self) -> float:
        """The time from which the certificate is about to expire."""
        return max(self.overdue_at, self.not_after - HANDOVER_TIME)

    def covers(self, host: str) -> bool:
        """Return whether the certificate is for `host`. A wildcard stands for exactly one label."""
        host = host.lower().removesuffix(".")
        return covers(self.names, host)


@dataclass(frozen=True)
class Replacement:
    """New content for the certificate that has `position` and the SNI `filters` in a running crt-list."""

    position: int
    filters: frozenset[str]
    pem: bytes = field(repr=False)  # contains the private key
    fingerprint: str


class FailedOrder(Struct, frozen=True):
    """Why gossip-lb could not order the certificate for `host`. `kind` is one word for `reason`."""

    host: str
    kind: str
    reason: str
    next_attempt: float


class Redirects(Struct, frozen=True, kw_only=True):
    """The hosts that are redirected from HTTP to HTTPS."""

    names: tuple[str, ...] = ()  # the host names and wildcards of the operator's certificates
    exceptions: tuple[str, ...] = ()  # hosts under those wildcards to which only `automatic` applies
    automatic: tuple[str, ...] = ()  # redirected unless the request says that a proxy received it over HTTPS

    def covers(self, host: str) -> bool:
        """Return whether `host`, which is in lower case, is redirected."""
        return host in self.automatic or (covers(self.names, host) and host not in self.exceptions)


class DelayedRedirect(Struct, frozen=True):
    """`host` is not redirected yet, because the load balancers `peers` lack a trusted certificate for it."""

    host: str
    peers: tuple[str, ...]


class CertificateSet(Struct, frozen=True):
    """The certificates to serve. Clients that send no name get the first."""

    certificates: tuple[Certificate, ...] = ()
    problems: tuple[str, ...] = ()  # one sentence for each
    unused: tuple[tuple[str, str], ...] = ()  # each other file that is not served, and the reason
    automatic_hosts: tuple[str, ...] = ()  # the hosts whose certificates gossip-lb orders
    authority: str | None = None  # the URL of its ACME directory
    failed_orders: tuple[FailedOrder, ...] = ()
    delayed_redirects: tuple[DelayedRedirect, ...] = ()

    def covers(self, host: str) -> bool:
        """Return whether a certificate is for `host`. Only the same wildcard covers ``*.example.com``."""
        return any(certificate.covers(host) for certificate in self.certificates)

    def why_not_ordered(self, host: str) -> str | None:
        """Return why ``acme_email`` does not apply to `host`, or None if it applies or is not set."""
        return None if self.authority is None else why_not_ordered(host, self.authority)


class Published(Struct, frozen=True, kw_only=True):
    """What HAProxy must serve under `settings`. The files that this value names exist."""

    settings: CertificateSettings
    directory: Path  # where the certificates come from: the operator's directory, or else that of the orders
    found: CertificateSet
    redirects: Redirects
    temporary_hosts: tuple[str, ...]  # they get a self-signed certificate, which is not in `found`
    crt_list: str  # the path of HAProxy's list of certificate files
    thumbprint: str  # of the account of the operator's ACME client; "" if there is none
    account_warning: str
    challenge_map: str  # the path of the map from tokens to responses; "" without automatic certificates

    @property
    def names(self) -> tuple[str, ...]:
        """The host names and wildcards in the crt-list."""
        names = (name for certificate in self.found.certificates for name in certificate.names)
        return (*names, *self.temporary_hosts)


def format_time(seconds: float) -> str:
    """Format seconds since 1970 for a message."""
    return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%d %H:%M UTC")


def covers(names: Container[str], host: str) -> bool:
    """Return whether `names` has `host`, which is in lower case, or the wildcard for it."""
    return host in names or wildcard_for(host) in names


def wildcard_for(host: str) -> str:
    """Return the wildcard that covers `host`, or "" if there is none."""
    label, _, parent = host.partition(".")
    return f"*.{parent}" if label else ""
