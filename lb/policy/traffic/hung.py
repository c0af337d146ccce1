"""Decides which servers are on a hung host, so that their requests are retried on other servers.

A host that is frozen or cut off from the network does not refuse or reset connections, so HAProxy would wait
until ``timeout server`` expires. No single signal justifies aborting these requests: a server can be merely
slow, and an agent can crash while its server stays healthy. A server is hung only when three signals agree:

1. The server is *stalled*: it has requests in flight and sends no responses, or it is DOWN.
2. Gossip, which probes the server's member at once, reports the member as suspect or failed.
3. The server does not respond to a direct probe, or HAProxy's own health check has timed out.

If the local agent has not heard from any member recently, this host may be the one that is cut off, so no
server is declared hung. Nor is a server whose backend has no other working server. A server in TCP mode is
never hung, because its sessions cannot be retried and may outlast the fault.
"""

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, field

from msgspec import Struct

from gossip.backoff import Backoff
from lb.policy.plan import Server
from lb.policy.traffic.busy import is_substitute
from lb.policy.traffic.inputs import Membership, ProbeResults
from lb.policy.view import Servers, ServerView

POLL_INTERVAL = 0.2
"""Seconds between two polls while there are requests, or a host may be hung."""
PROBE_BACKOFF = Backoff(1.0, 60.0)
"""Seconds between the probes of a stalled server. A healthy server with only WebSockets stays stalled."""
RECOVERY_PROBE_INTERVAL = 1.0
"""Seconds between two probes that check whether a hung server has recovered."""
ISOLATION_PROBE_INTERVALS = 1.5
"""The local agent may be cut off if it has heard from no member for this many probe intervals."""


class Probes(Struct, frozen=True):
    """The members that gossip should probe now, and the servers that should get a direct probe."""

    members: Sequence[str] = ()
    servers: Sequence[Server] = ()


@dataclass(slots=True)
class _Schedule:
    """Repeats a probe with a backoff, because its result is unlikely to change."""

    due: float = 0.0
    attempts: int = 0

    def record_attempt(self, now: float) -> None:
        self.attempts += 1
        self.due = now + PROBE_BACKOFF.delay(self.attempts)


@dataclass(slots=True)
class _Stall:
    since: float
    member_probe: _Schedule = field(default_factory=_Schedule)
    server_probe: _Schedule = field(default_factory=_Schedule)


class HungServers:
    """Finds the hung servers. After each poll, call `probes` and then `conclude`."""

    def __init__(self) -> None:
        self.since: dict[Server, float] = {}  # each hung server, with the start of its stall
        self._stalls: dict[Server, _Stall] = {}
        self._examined: list[Server] = []  # `conclude` decides about these servers
        self._next_recovery_probe = 0.0

    def keep_only(self, planned: Set[Server]) -> None:
        """Forget the hung servers that have been removed or changed."""
        self.since = {server: since for server, since in self.since.items() if server in planned}

    def probes(
        self, stalled: Mapping[Server, float], views: Servers, membership: Membership, now: float
    ) -> Probes:
        """Return the probes that are due. `stalled` has the start of each stall."""
        self._stalls = {server: self._stalls.get(server) or _Stall(now) for server in stalled}
        for server, since in stalled.items():
            self._stalls[server].since = since
        self._examined = self._suspected(views, membership, now)
        if self.since and now >= self._next_recovery_probe:
            self._next_recovery_probe = now + RECOVERY_PROBE_INTERVAL
            self._examined += self.since
        members = {server.member for server, stall in self._stalls.items() if now >= stall.member_probe.due}
        servers = [each for each in self._examined if not _has_timed_out(views.get(each.full_name))]
        return Probes(sorted(members), servers)

    def conclude(self, results: ProbeResults, views: Servers, now: float) -> list[Server]:
        """Return the servers that have begun or ceased to be hung."""
        for server, stall in self._stalls.items():
            if server.member in results.members and now >= stall.member_probe.due:
                stall.member_probe.record_attempt(now)
        changed = []
        for server in self._examined:
            is_hung = server.full_name in results.unresponsive or _has_timed_out(views.get(server.full_name))
            if server in self.since:
                if not is_hung:
                    del self.since[server]
                    changed.append(server)
            elif is_hung:
                self.since[server] = self._stalls[server].since
                self._next_recovery_probe = now + RECOVERY_PROBE_INTERVAL
                changed.append(server)
            else:
                self._stalls[server].server_probe.record_attempt(now)
        return changed

    def _suspected(self, views: Servers, membership: Membership, now: float) -> list[Server]:
        """Return the stalled servers that are hung if they ignore a direct probe."""
        suspected = []
        for server, stall in self._stalls.items():
            if server in self.since or now < stall.server_probe.due or not views[server.full_name].is_http:
                continue
            if membership.is_lost(server.member) and _hears_others(membership, stall.since, now):
                suspected.append(server)
        if not suspected:
            return []
        stalled = {server.full_name for server in (*self._stalls, *self.since)}
        working = {
            name.backend for name, view in views.items() if name not in stalled and is_substitute(view)
        }
        return [server for server in suspected if server.backend in working]


def _hears_others(membership: Membership, since: float, now: float) -> bool:
    """Return whether the agent has heard a member recently, and after a server stalled at `since`."""
    recently = now - ISOLATION_PROBE_INTERVALS * membership.probe_interval
    return membership.last_heard > max(since + POLL_INTERVAL, recently)


def _has_timed_out(server: ServerView | None) -> bool:
    """Return whether the server is DOWN because a check timed out, rather than being refused or failing."""
    return server is not None and server.is_down and server.check.has_timed_out
