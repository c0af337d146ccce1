"""The load balancer's part in the soak of ``gossip admit``, in which a new container replaces an old one.

Sticky clients stay on their servers, so a new container might get no request. The old container is therefore
*outdated* during the soak: it keeps running, but its clients move to other servers. It returns to rotation by
itself if the new container fails, leaves or stops sending queries.

A WebSocket or an event stream cannot move, and its client's other requests may need the same session. The
load balancer can only move all clients of a server, so they all stay while it has such a connection. This
module does no I/O.
"""

from collections.abc import Collection, Iterable
from typing import NamedTuple

from gossip.drain.comparison import NO_ATTEMPTS, Attempts
from gossip.drain.holds import Target
from lb.policy.error_rate import ErrorRates
from lb.policy.members import MemberState
from lb.policy.plan import Server
from lb.policy.view import Servers
from lb.queries.backend_hosts import Snapshot

BASELINE_WINDOW = 60.0
"""Seconds without a request after which a backend counts as having no clients."""
CLIENTS_STAY = "the soak ran without the old container's sticky clients: a WebSocket or stream is open there"


def named_servers(names: Collection[str], asking: MemberState, snapshot: Snapshot) -> list[Server]:
    """Return the planned servers of the containers with these `names`, as `Replacement` defines them."""
    instances = [Target(*name.split("=", 1)) for name in names if "=" in name]

    def is_named(server: Server) -> bool:
        if server.member == asking.name:
            return asking.covers(instances, server)
        return server.member in names

    return list(filter(is_named, snapshot.decisions.plan.servers))


def can_move_clients(server: Server, views: Servers, rates: ErrorRates) -> bool:
    """Return whether `server` has no lasting connection. Requests that await a response do not matter."""
    view = views.get(server.full_name)
    if view is None:
        return True
    if view.old_requests:  # they have outlasted a reload
        return False
    return not rates.has_streams(server.full_name, view)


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
