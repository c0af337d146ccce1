"""Compares the routes and the protected paths of two load balancers. No I/O.

A summary contains nothing that derives from a password, so different passwords go unnoticed.
"""

from collections.abc import Iterator, Mapping
from hashlib import sha256

from msgspec import DecodeError, Struct, json

from lb.haproxy.config.proxy import Proxy
from lb.haproxy.render.basic_auth import protected_paths
from lb.status.model import FindingRow, NoteKind

DIGEST_LENGTH = 16


class ListSummary(Struct, frozen=True):
    """The length and the digest of a list, which may be too long for a response."""

    count: int
    digest: str


class Routing(Struct, frozen=True):
    """The response to a health query with the payload `ROUTING`, as JSON."""

    routes: ListSummary
    protected_paths: ListSummary


def summarize_routing(routes: Mapping[str, str], proxies: Mapping[str, Proxy]) -> Routing:
    """Return the summary of a load balancer with these `routes` and these backends."""
    paths = [(name, path) for name, proxy in proxies.items() for path in protected_paths(proxy)]
    return Routing(_summarize(list(routes.items())), _summarize(paths))


def _summarize(pairs: list[tuple[str, str]]) -> ListSummary:
    return ListSummary(len(pairs), sha256(json.encode(sorted(pairs))).hexdigest()[:DIGEST_LENGTH])


def routing_findings(own: Routing, responses: Mapping[str, bytes]) -> Iterator[FindingRow]:
    """Yield a finding for each difference between `own` and the other load balancers' `responses`."""
    for peer, response in sorted(responses.items()):
        try:
            theirs = json.decode(response, type=Routing)
        except (DecodeError, UnicodeError, RecursionError):  # the sender is not gossip-lb
            continue
        for what, setting, local, remote in (
            ("routes", "[lb.routes]", own.routes, theirs.routes),
            ("password-protected paths", "basic_auth", own.protected_paths, theirs.protected_paths),
        ):
            if local != remote:
                counts = f"it has {remote.count}, and this load balancer has {local.count}"
                remedy = f"unless that is intended, give both the same {setting}, and reload"
                yield FindingRow(
                    NoteKind.PEER_SETTINGS, peer, f"{peer} has different {what}: {counts}", remedy
                )
