"""The convergence check: after all faults have ended, do the nodes' views match the real cluster?

Only the simulator knows the real state of every host. A scenario names the hosts that must converge, which
are called its *core*. The core has converged when all of the following are true:

- Every core host lists every other core host as alive, with the correct address and tags.
- Every core host that still lists a stopped agent shows it as failed or left, and all show the same status.
- No core host has broadcasts left to send.

A cluster of a thousand nodes has a million member entries. A view that was found to be correct is therefore
only compared again after something has happened that could have changed the result.
"""

from collections.abc import Iterator, Sequence
from itertools import islice

from gossip.serf.effects import Effect, MemberUpdated
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.node import SerfNode
from gossip.sim.cluster import Cluster
from gossip.sim.host import Host
from gossip.sim.observer import Observer

GONE = (MemberStatus.FAILED, MemberStatus.LEFT)


class ConvergenceCheck(Observer):
    """Compares the views of the hosts in `core` with the real state of the cluster.

    Add the instance to the cluster's observers, so that it learns when its cached results become invalid.
    """

    def __init__(self, cluster: Cluster, core: Sequence[str]) -> None:
        self._cluster = cluster
        self._core = core
        # The last (observer, member) pair that was wrong; it is checked first.
        self._last_mismatch: tuple[str, str] | None = None
        self._correct_views: set[str] = set()  # hosts whose view was correct and has not changed since

    def started(self, host: Host, now: float) -> None:
        """Invalidate all cached results, because an agent has started."""
        self._correct_views.clear()

    def stopped(self, host: Host, now: float) -> None:
        """Invalidate all cached results, because an agent has stopped."""
        self._correct_views.clear()

    def told(self, host: Host, effects: Sequence[Effect], now: float) -> None:
        """Invalidate the cached result for `host`, or all results if `host` updated its own entry."""
        self._correct_views.discard(host.name)
        if any(isinstance(effect, MemberUpdated) and effect.member.name == host.name for effect in effects):
            self._correct_views.clear()

    def is_reached(self) -> bool:
        """Return whether all views are correct and no broadcasts are pending.

        The check is cheap as long as the previous mismatch still exists.
        """
        if self._last_mismatch is not None and any(True for _ in self._errors_about(*self._last_mismatch)):
            return False
        return next(self._problems(), None) is None

    def holds(self) -> bool:
        """Return whether all views are correct. Nodes may still have broadcasts to send."""
        return next(self._view_errors(), None) is None

    def missing(self, limit: int = 10) -> list[str]:
        """Return descriptions of up to `limit` problems that still prevent convergence."""
        return list(islice(self._problems(), limit))

    def _problems(self) -> Iterator[str]:
        yield from self._view_errors()
        yield from self._pending_broadcasts()

    def _view_errors(self) -> Iterator[str]:
        for observer in self._core:
            if observer in self._correct_views:
                continue
            is_correct = True
            for name in self._cluster.hosts:
                for error in self._errors_about(observer, name):
                    self._last_mismatch = (observer, name)
                    is_correct = False
                    yield error
            if is_correct:
                self._correct_views.add(observer)
        self._last_mismatch = None
        yield from self._status_conflicts()

    def _errors_about(self, observer: str, name: str) -> Iterator[str]:
        """Yield a description of each error in what the host `observer` believes about `name`."""
        node = self._cluster.hosts[observer].node
        if node is None:
            yield f"{observer} is down"
            return
        host, member = self._cluster.hosts[name], node.member(name)
        if host.node is None:
            if member is not None and member.status not in GONE:
                status = member.status.name.lower()
                yield f"{observer} lists {name} as {status}, but it {_describe_stop(host)}"
            return
        if name in self._core:
            error = _entry_error(host, host.node, member)
            if error:
                yield f"{observer} {error}"
            elif node.is_suspect(name):
                yield f"{observer} suspects {name}, which has been up since {host.up_since:.1f}"

    def _status_conflicts(self) -> Iterator[str]:
        """Yield a description of each stopped member whose status differs between views."""
        for name, host in self._cluster.hosts.items():
            if host.node is not None:
                continue
            views: dict[MemberStatus, str] = {}
            for observer in self._core:
                node = self._cluster.hosts[observer].node
                member = node.member(name) if node is not None else None
                if member is not None:
                    views.setdefault(member.status, observer)
            if len(views) > 1:
                shown = ", ".join(f"{status.name.lower()} at {who}" for status, who in views.items())
                yield f"{name}, which {_describe_stop(host)}, is {shown}"

    def _pending_broadcasts(self) -> Iterator[str]:
        for observer in self._core:
            node = self._cluster.hosts[observer].node
            if node is None or not node.swim.table.has_others_alive():
                continue  # a node that knows no other live member cannot send its broadcasts
            if len(node.swim.queue) or node.pending_broadcasts():
                count = len(node.swim.queue) + node.pending_broadcasts()
                yield f"{observer} still has broadcasts to send ({count})"


def _entry_error(host: Host, owner: SerfNode, member: SerfMember | None) -> str:
    """Describe what is wrong with `member`, an entry for the running `host`. Return "" if it is correct."""
    since = f"up since {host.up_since:.1f}"
    if member is None:
        return f"has never heard of {host.name}, {since}"
    if member.status is not MemberStatus.ALIVE:
        return f"lists {host.name} as {member.status.name.lower()}, {since}"
    if member.address != host.address:
        return f"lists {host.name} at {member.address}, but it is at {host.address}"
    if member.tags != owner.tags:
        return f"has outdated tags for {host.name}: {dict(member.tags)} instead of {dict(owner.tags)}"
    return ""


def _describe_stop(host: Host) -> str:
    return f"{host.stop_reason.value} at {host.down_since:.1f}"
