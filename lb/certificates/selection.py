"""Decides which certificates are served, and in which order. This module does no I/O.

If several certificates have the same name and key type, HAProxy serves the first. So valid certificates come
first, and among them the certificate that expires last. A certificate that would never be served is left out.

A certificate that has expired, or is not valid yet, is served only if there is no valid certificate for one
of its names. Clients then report the real cause instead of a wrong name.
"""

from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path

from msgspec import Struct


class Certificate(Struct, frozen=True, kw_only=True):
    """A certificate that HAProxy can load from `path`. Times are seconds since 1970."""

    path: Path  # the combined PEM file, whose content never changes
    names: tuple[str, ...]  # in lower case
    not_after: float
    not_before: float = 0.0
    key_type: str = ""
    source: str = ""  # the file from which the certificate was read

    def is_valid_at(self, now: float) -> bool:
        """Return whether `now` is within the validity period."""
        return self.not_before <= now <= self.not_after

    def covers(self, host: str) -> bool:
        """Return whether the certificate is for `host`. A wildcard stands for exactly one label."""
        host = host.lower().removesuffix(".")
        label, _, parent = host.partition(".")
        return host in self.names or (bool(label) and f"*.{parent}" in self.names)


class CertificateSet(Struct, frozen=True):
    """The certificates to serve, in the order for HAProxy, and one sentence for each problem."""

    certificates: tuple[Certificate, ...] = ()
    problems: tuple[str, ...] = ()

    def covers(self, host: str) -> bool:
        """Return whether a certificate is for `host`. Only the same wildcard covers ``*.example.com``."""
        return any(certificate.covers(host) for certificate in self.certificates)


def should_replace(previous: Certificate, new: Certificate, now: float) -> bool:
    """Return whether `new` replaces `previous`, which came from the same file."""
    return new.is_valid_at(now) or not previous.is_valid_at(now)


def select(candidates: Iterable[Certificate], now: float) -> tuple[Certificate, ...]:
    """Return the certificates to serve, in the order in which HAProxy must load them."""
    selected: list[Certificate] = []
    taken: set[tuple[str, str]] = set()
    for candidate in sorted(candidates, key=lambda c: (not c.is_valid_at(now), -c.not_after, c.source)):
        names = {(name, candidate.key_type) for name in candidate.names}
        # HAProxy prefers an exact name to a wildcard, even if the certificate with that name has expired.
        is_needed = candidate.is_valid_at(now) or not all(
            any(other.covers(name) for other in selected) for name in candidate.names
        )
        if is_needed and not names <= taken:
            selected.append(candidate)
            taken |= names
    return tuple(selected)


def date_problem(certificate: Certificate, now: float) -> str | None:
    """Return why `certificate` is not valid at `now`, or None if it is valid."""
    if now > certificate.not_after:
        return f"the certificate expired on {format_time(certificate.not_after)}"
    if now < certificate.not_before:
        return f"the certificate is not valid before {format_time(certificate.not_before)}"
    return None


def format_time(seconds: float) -> str:
    """Format seconds since 1970 for a message."""
    return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%d %H:%M UTC")
