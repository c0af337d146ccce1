"""Decides which certificates are ordered and served. Each decision is a pure function of a `Situation`."""

from msgspec import Struct

from lb.certificates.published import Certificate, CertificateSet, Origin, Trust
from lb.certificates.selection import keep, select
from lb.certificates.settings import CertificateSettings

MAX_CERTIFICATES = 500
"""Maximum number of served certificates. Certificates for names that are already served are preferred."""


class Situation(Struct, frozen=True, kw_only=True):
    """Everything that the decisions depend on. `now` is in seconds since 1970."""

    settings: CertificateSettings
    now: float
    found: tuple[Certificate, ...] = ()  # in the operator's directory, and in the records of the orders
    previous: tuple[Certificate, ...] = ()  # served until now, each with all its names


def hosts_to_order(situation: Situation) -> tuple[str, ...]:
    """Return the automatic hosts: those for which gossip-lb orders and renews a certificate."""
    if situation.settings.acme is None:
        return ()
    own = (each for each in situation.found if each.origin is Origin.OPERATOR)
    valid = CertificateSet(tuple(each for each in own if each.is_valid_at(situation.now)))
    return tuple(host for host in situation.settings.hosts if not valid.covers(host))[:MAX_CERTIFICATES]


def certificates_to_serve(situation: Situation) -> tuple[Certificate, ...]:
    """Return the best certificates, each with the names for which it is served."""
    chosen = best_certificates(situation)
    in_use = {name for certificate in situation.previous for name in certificate.names}
    preferred = set(sorted(chosen, key=lambda each: in_use.isdisjoint(each.names))[:MAX_CERTIFICATES])
    return tuple(each for each in chosen if each in preferred)


def best_certificates(situation: Situation) -> tuple[Certificate, ...]:
    """Return what `certificates_to_serve` would return without `MAX_CERTIFICATES`."""
    automatic = frozenset(hosts_to_order(situation))
    found = [each for each in situation.found if _is_wanted(each, automatic)]
    previous = [each for each in situation.previous if _may_be_kept(each, situation, automatic)]
    kept = keep(previous, found, situation.settings.retired_hosts, situation.now)
    return select([*found, *kept], situation.now)


def _is_wanted(certificate: Certificate, automatic: frozenset[str]) -> bool:
    return certificate.origin is Origin.OPERATOR or not automatic.isdisjoint(certificate.names)


def _may_be_kept(certificate: Certificate, situation: Situation, automatic: frozenset[str]) -> bool:
    """Return whether a served certificate may outlast its source.

    After a change of the authority, an ordered certificate stays until the new authority has issued one. A
    staging certificate does not stay, because clients reject it.
    """
    if certificate.origin is Origin.OPERATOR or situation.settings.acme is None:
        return True
    return certificate.trust is not Trust.STAGING and _is_wanted(certificate, automatic)
