"""Decides which certificate is served for which name. This module does no I/O.

The candidates are the operator's certificates, the ordered certificates, and the kept certificates (below).
For each name, the best of the candidates that cover it is served, one for each key type:

1. A valid certificate is better than one that has expired or is not valid yet.
2. Then the certificate that more clients trust is better (`Trust`).
3. Then a certificate that is not in its last ten minutes is better, so that HAProxy is updated in time.
4. Then the certificate that expires last is better, among those that list the same name.

A certificate that loses by rules 1 to 3 is not served for that name, even if its key type is different or its
name is more exact. Among the others, HAProxy prefers ECDSA to RSA, and then an exact name to a wildcard.

`select` returns the winners, the valid and trusted ones first. The first is served to clients without SNI,
and for unknown names. `decisions` adds a temporary certificate for each automatic host that has none.

A served certificate is *kept* when its file is damaged, replaced or gone. It stays a candidate for each name
until a certificate that is as good replaces it, until it expires, or until the operator retires the name.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence

from msgspec.structs import replace

from lb.certificates.published import Certificate, Origin, Trust, format_time, wildcard_for


def keep(
    previous: Iterable[Certificate], found: Sequence[Certificate], retired: Collection[str], now: float
) -> list[Certificate]:
    """Return the `previous` certificates that are not among `found`, with the names that still need them."""
    paths, by_name = {certificate.path for certificate in found}, _by_name(found)
    kept = []
    for old in previous:
        if old.path in paths or old.not_after < now:
            continue
        names = tuple(
            name
            for name in old.names
            if name not in retired and not any(_replaces(new, old, now) for new in _covering(by_name, name))
        )
        if names:
            kept.append(replace(old, names=names, is_kept=True))
    return kept


def select(candidates: Iterable[Certificate], now: float) -> tuple[Certificate, ...]:
    """Return the certificates to serve, each with the names for which it is the best."""
    ranked = sorted(candidates, key=lambda each: (-each.not_after, each.is_kept, each.source))
    by_name = _by_name(ranked)
    names, exceptions = defaultdict(set), defaultdict(list)
    for name, exact in by_name.items():
        best = max(_quality(each, now) for each in _covering(by_name, name))
        winners: dict[str, Certificate] = {}
        for each in exact:
            if _quality(each, now) == best:
                winners.setdefault(each.key_type, each)
        for winner in winners.values():
            names[winner.path].add(name)
        # HAProxy prefers an ECDSA wildcard to an RSA certificate with the exact name.
        for wildcard in by_name.get(wildcard_for(name), ()):
            if _quality(wildcard, now) < best and winners:
                exceptions[wildcard.path].append(name)
    served = (
        replace(
            each,
            names=tuple(name for name in each.names if name in names[each.path]),
            exceptions=tuple(sorted(name for name in exceptions[each.path] if name[0] != "*")),
        )
        for each in ranked
        if names[each.path]
    )
    # The order has no dates in it, so a renewal does not change the certificate for clients without SNI.
    return tuple(
        sorted(served, key=lambda each: (not each.is_valid_at(now), -each.trust, each.source, each.is_kept))
    )


def best_for(hosts: Iterable[str], served: Iterable[Certificate], now: float) -> dict[str, Certificate]:
    """Return the best of the `served` certificates for each of `hosts` that has one."""
    by_name = _by_name(served)
    covering = {host: _covering(by_name, host) for host in hosts}
    return {
        host: max(among, key=lambda each: _quality(each, now)) for host, among in covering.items() if among
    }


def defect(certificate: Certificate, now: float) -> str | None:
    """Return why clients may reject `certificate` at `now`, or None."""
    if now > certificate.not_after:
        return f"the certificate expired on {format_time(certificate.not_after)}"
    if now < certificate.not_before:
        return f"the certificate is not valid before {format_time(certificate.not_before)}"
    return {
        Trust.SELF_SIGNED: "the certificate is self-signed",
        Trust.STAGING: "the certificate is from a staging server, which browsers do not trust",
        Trust.NO_ISSUER: "the intermediate certificate is missing: put it into the same directory",
    }.get(certificate.trust)


def _quality(certificate: Certificate, now: float) -> tuple[bool, Trust, bool]:
    return certificate.is_valid_at(now), certificate.trust, now < certificate.handover_at


def _replaces(new: Certificate, old: Certificate, now: float) -> bool:
    """Return whether `new` makes `old` unnecessary for the names that both cover."""
    if _quality(new, now) < _quality(old, now):
        return False
    if new.origin is old.origin is Origin.OPERATOR:  # the operator may serve two key types side by side
        return new.key_type == old.key_type or new.source == old.source
    return now < new.overdue_at or new.not_after >= old.not_after


def _by_name(certificates: Iterable[Certificate]) -> dict[str, list[Certificate]]:
    by_name: dict[str, list[Certificate]] = {}
    for certificate in certificates:
        for name in certificate.names:
            by_name.setdefault(name, []).append(certificate)
    return by_name


def _covering(by_name: dict[str, list[Certificate]], name: str) -> list[Certificate]:
    return by_name.get(name, []) + by_name.get(wildcard_for(name), [])
