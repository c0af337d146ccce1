"""Decides which certificates are ordered and served, and which hosts are redirected to HTTPS.

Each decision is a pure function of a `Situation`.

A routed host is *automatic* unless the operator has a trusted certificate for it that is not overdue. An
automatic host gets an ordered certificate, which `selection` ranks together with the operator's.

A redirect must not break a site that works over HTTP, and a client's next connection may reach any load
balancer. The redirect of an automatic host therefore *begins* only when every load balancer has a trusted
certificate. It then *continues* whatever the other load balancers have, unless clients are known to reject
the ordered certificate of this load balancer.
"""

import math
from collections.abc import Iterable, Mapping

from msgspec import Struct

from lb.certificates.published import (
    Certificate,
    DelayedRedirect,
    Origin,
    Redirects,
    Trust,
    covers,
    wildcard_for,
)
from lb.certificates.selection import best_for, keep, select
from lb.certificates.settings import CertificateSettings

MAX_CERTIFICATES = 500
"""Maximum number of served certificates. Certificates for names that are already served are preferred."""


class Situation(Struct, frozen=True, kw_only=True):
    """Everything that the decisions depend on. `now` is in seconds since 1970."""

    settings: CertificateSettings
    now: float
    found: tuple[Certificate, ...] = ()  # in the operator's directory, and in the records of the orders
    previous: tuple[Certificate, ...] = ()  # served until now, each with all its names
    redirected: Redirects = Redirects()  # until now
    # The names for which each other load balancer serves a trusted certificate; None if they are unknown.
    peers: Mapping[str, frozenset[str]] | None = None


def hosts_to_order(situation: Situation) -> tuple[str, ...]:
    """Return the automatic hosts: those for which gossip-lb orders and renews a certificate."""
    ordered = _names_of(each for each in situation.previous if each.origin is Origin.ORDERED)
    in_use = _names_of(situation.previous)
    hosts = sorted(
        _hosts_in_need(situation), key=lambda host: (host not in ordered, not covers(in_use, host))
    )
    return tuple(sorted(hosts[:MAX_CERTIFICATES]))


def certificates_to_serve(situation: Situation) -> tuple[Certificate, ...]:
    """Return the best certificates, each with the names for which it is served."""
    chosen = _best_certificates(situation)
    if len(chosen) <= MAX_CERTIFICATES:
        return chosen
    paths_in_use = {each.path for each in situation.previous}
    unserved_names = set(_names_of(situation.previous))
    needed, others = [], []
    for each in sorted(chosen, key=lambda each: each.path not in paths_in_use):
        if unserved_names.isdisjoint(each.names):
            others.append(each)
        else:
            needed.append(each)
        unserved_names.difference_update(each.names)
    preferred = set((needed + others)[:MAX_CERTIFICATES])
    return tuple(each for each in chosen if each in preferred)


def temporary_hosts(situation: Situation) -> tuple[str, ...]:
    """Return the automatic hosts without a certificate. A proxy may forward their validation over HTTPS."""
    names = _names_of(certificates_to_serve(situation))
    return tuple(host for host in hosts_to_order(situation) if not covers(names, host))


def redirects(situation: Situation) -> Redirects:
    """Return the hosts to redirect from HTTP to HTTPS."""
    if not situation.settings.redirect:
        return Redirects()
    served = certificates_to_serve(situation)
    managed = _managed_hosts(situation, served)
    names = _names_of(served) - managed
    automatic = {
        host
        for host, certificate in best_for(managed, served, situation.now).items()
        if situation.redirected.covers(host) and not _is_known_to_be_rejected(certificate, situation.now)
    }
    if situation.peers is not None:
        automatic.update(host for host in hosts_to_confirm(situation) if not _missing_peers(situation, host))
    return Redirects(
        names=tuple(sorted(names)),
        exceptions=tuple(sorted(host for host in managed if wildcard_for(host) in names)),
        automatic=tuple(sorted(automatic)),
    )


def hosts_to_confirm(situation: Situation) -> tuple[str, ...]:
    """Return the hosts whose redirect begins as soon as the other load balancers are ready."""
    if not situation.settings.redirect:
        return ()
    served = certificates_to_serve(situation)
    new = (host for host in _managed_hosts(situation, served) if not situation.redirected.covers(host))
    best = best_for(sorted(new), served, situation.now)
    return tuple(host for host, certificate in best.items() if certificate.is_trusted_at(situation.now))


def delayed_redirects(situation: Situation) -> tuple[DelayedRedirect, ...]:
    """Return the redirects that wait for another load balancer."""
    waits = (DelayedRedirect(host, _missing_peers(situation, host)) for host in hosts_to_confirm(situation))
    return tuple(each for each in waits if each.peers)


def exceeds_limit(situation: Situation) -> bool:
    """Return whether `MAX_CERTIFICATES` keeps a certificate from being ordered or served."""
    return max(len(_hosts_in_need(situation)), len(_best_certificates(situation))) > MAX_CERTIFICATES


def next_change(situation: Situation) -> float:
    """Return when the passing of time alone can next change a decision."""
    certificates = (*situation.found, *situation.previous)
    changes = ((each.not_before, each.overdue_at, each.handover_at, each.not_after) for each in certificates)
    return min((time for times in changes for time in times if time >= situation.now), default=math.inf)


def _managed_hosts(situation: Situation, served: Iterable[Certificate]) -> frozenset[str]:
    """Return the automatic hosts, and those that still have an ordered certificate without ``acme_email``."""
    ordered = _names_of(each for each in served if each.origin is Origin.ORDERED)
    return ordered.union(hosts_to_order(situation))


def _missing_peers(situation: Situation, host: str) -> tuple[str, ...]:
    return tuple(sorted(peer for peer, names in (situation.peers or {}).items() if not covers(names, host)))


def _is_known_to_be_rejected(certificate: Certificate, now: float) -> bool:
    """Return whether clients reject an ordered certificate. The operator's certificate is their choice."""
    return certificate.origin is Origin.ORDERED and not certificate.is_trusted_at(now)


def _hosts_in_need(situation: Situation) -> tuple[str, ...]:
    """Return what `hosts_to_order` would return without `MAX_CERTIFICATES`."""
    if situation.settings.acme is None:
        return ()
    own = (each for each in situation.found if each.origin is Origin.OPERATOR)
    now = situation.now
    sufficient = _names_of(each for each in own if each.is_trusted_at(now) and now < each.overdue_at)
    return tuple(host for host in situation.settings.hosts if not covers(sufficient, host))


def _best_certificates(situation: Situation) -> tuple[Certificate, ...]:
    """Return what `certificates_to_serve` would return without `MAX_CERTIFICATES`."""
    automatic = frozenset(hosts_to_order(situation))
    found = [each for each in situation.found if _is_wanted(each, automatic)]
    previous = [each for each in situation.previous if _may_be_kept(each, situation, automatic)]
    kept = keep(previous, found, situation.settings.retired_hosts, situation.now)
    return select([*found, *kept], situation.now)


def _names_of(certificates: Iterable[Certificate]) -> frozenset[str]:
    return frozenset(name for certificate in certificates for name in certificate.names)


def _is_wanted(certificate: Certificate, automatic: frozenset[str]) -> bool:
    return certificate.origin is Origin.OPERATOR or not automatic.isdisjoint(certificate.names)


def _may_be_kept(certificate: Certificate, situation: Situation, automatic: frozenset[str]) -> bool:
    """Return whether a served certificate may outlast its source.

    After a change of the authority, an ordered certificate stays until the new authority has issued one. A
    staging certificate does not stay, because clients reject it.
    """
    if certificate.origin is Origin.OPERATOR:
        return True
    if certificate.trust is Trust.STAGING:
        return False
    return situation.settings.acme is None or _is_wanted(certificate, automatic)
