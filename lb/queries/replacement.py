"""The load balancer's part in the soak of ``gossip admit``, in which a new container replaces an old one.

Sticky clients stay on their servers, so a new container might get no request. The old container is therefore
*outdated* during the soak: it keeps running, but its clients move to other servers. It returns to rotation by
itself if the new container fails, leaves or stops sending queries. This module does no I/O.
"""

from collections.abc import Collection, Iterable
from typing import NamedTuple

from gossip.drain.comparison import NO_ATTEMPTS, Attempts
from gossip.drain.holds import Target
from lb.policy.members import MemberState
from lb.policy.plan import Server
from lb.queries.backend_hosts import Snapshot

BASELINE_WINDOW = 60.0
"""Seconds without a request after which a backend counts as having no clients."""


def named_servers(names: Collection[str], asking: MemberState, snapshot: Snapshot) -> list[Server]:
    """Return the planned servers of the containers with these `names`, as `Replacement` defines them."""
    instances = [Target(*name.split("=", 1)) for name in names if "=" in name]

    def is_named(server: Server) -> bool:
        if server.member == asking.name:
            return asking.covers(instances, server)
        return server.member in names

    return list(filter(is_named, snapshot.decisions.plan.servers))


class Baseline(NamedTuple):
    """How outdated servers have served before their clients were moved."""

    attempts: Attempts = NO_ATTEMPTS
    has_clients: bool = False


def baseline(backend: str, outdated: Iterable[Server], snapshot: Snapshot) -> Baseline:
    """Return the baseline of the `outdated` servers of `backend`."""
    rates, names = snapshot.error_rates, [each.full_name for each in outdated if each.backend == backend]
    recent = sum((rates.recent(name, snapshot.now, BASELINE_WINDOW).attempts for name in names), NO_ATTEMPTS)
    # On a quiet site, the recent attempts are too few to show that a release is worse.
    whole_past = sum((rates.total(name).attempts for name in names), NO_ATTEMPTS)
    servers = (each.full_name for each in snapshot.decisions.plan.servers if each.backend == backend)
    has_clients = any(rates.recent(name, snapshot.now, BASELINE_WINDOW).attempts.total for name in servers)
    return Baseline(recent if recent.failed else whole_past, has_clients)
