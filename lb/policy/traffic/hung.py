"""Decides which servers are on a hung host, so that new requests go to other servers.

A host that is frozen or cut off from the network does not refuse or reset connections, and HAProxy keeps
sending requests to it for 10 s or more. Its connections stay open, because the host may recover. A server
can be merely slow, and an agent can crash while its server stays healthy. So three signals must agree:

1. The server is *stalled*: it has requests in flight and sends no responses, or it fails its check.
2. Gossip, which probes the server's member at once, reports the member as suspect or failed.
3. The server does not respond to a direct probe, or HAProxy's own health check has timed out.

If the local agent has not heard from any member recently, this host may be the one that is cut off, so no
server is declared hung. Nor is a server whose backend has no other working server. A server in TCP mode is
never hung, because the probe is an HTTP request.

A lost session costs more than a slow response, so sticky clients stay for another `SESSION_TIME`. With a
cookie or a stick table, a drain meanwhile keeps new clients away. With hashing, a drain would move all
clients, so the server becomes hung only after that time.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from math import inf

from msgspec import Struct

from gossip.drain.comparison import Attempts
from gossip.system.backoff import Backoff
from lb.policy.plan import Server
from lb.policy.rules import SESSION_TIME
from lb.policy.traffic.busy import is_substitute
from lb.policy.traffic.inputs import Affinity, Membership, ProbeResults
from lb.policy.traffic.roster import ServerRecords
from lb.policy.traffic.states import Event, FaultEvidence, ServerRecord, State, Trigger
from lb.policy.view import ServerName, ServerView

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
    """A server that is stalled or hung."""

    record: ServerRecord
    server: Server
    since: float
    affinity: Affinity
    # When a probe first failed. `since` is no measure, because an idle WebSocket keeps its server stalled.
    silent_since: float = inf
    keeps_clients: bool = False  # its sticky clients still wait for it
    member_probe: _Schedule = field(default_factory=_Schedule)
    server_probe: _Schedule = field(default_factory=_Schedule)

    @property
    def is_hung(self) -> bool:
        return self.record.state is State.HUNG

    def record_probe(self, now: float, *, is_silent: bool) -> None:
        self.silent_since = min(self.silent_since, now) if is_silent else inf
        is_recent = is_silent and now < self.silent_since + SESSION_TIME
        self.keeps_clients = is_recent and self.affinity is not Affinity.NONE


class HungServers:
    """Finds the hung servers. After each poll, call `probes` and then `conclude`."""

    def __init__(self) -> None:
        self._stalls: dict[ServerRecord, _Stall] = {}
        self._examined: list[_Stall] = []  # `conclude` decides about these servers
        self._next_recovery_probe = 0.0

    def hung(self) -> dict[Server, bool]:
        """Return the servers that are hung, each with whether it keeps its sticky clients for now."""
        return {each.server: each.keeps_clients for each in self._stalls.values() if each.is_hung}

    def probes(
        self,
        stalled: Mapping[ServerName, float],
        roster: ServerRecords,
        membership: Membership,
        now: float,
    ) -> Probes:
        """Return the probes that are due. `stalled` has the start of each stall."""
        hung = [each for each in self._stalls.values() if each.is_hung]
        previous, self._stalls = self._stalls, {each.record: each for each in hung}
        for name, since in stalled.items():
            record = roster.records.get(name)
            if record and record.planned and record not in self._stalls:
                affinity = roster.backends[name.backend].rules.affinity
                stall = previous.get(record) or _Stall(record, record.planned, since, affinity)
                if since != stall.since or not membership.is_lost(stall.server.member):
                    stall.silent_since = inf
                stall.since, stall.affinity = since, affinity
                self._stalls[record] = stall
        self._examined = self._suspected(roster, membership, now)
        if now >= self._next_recovery_probe:
            self._next_recovery_probe = now + RECOVERY_PROBE_INTERVAL
            self._examined += hung
        members = {each.server.member for each in self._stalls.values() if now >= each.member_probe.due}
        servers = [each.server for each in self._examined if not _has_timed_out(each.record.view)]
        return Probes(sorted(members), servers)

    def conclude(self, results: ProbeResults, now: float) -> Iterator[Event]:
        """Make the transitions to and from `State.HUNG`."""
        for stall in self._stalls.values():
            if stall.server.member in results.members:
                stall.member_probe.record_attempt(now)
        for stall in self._examined:
            record = stall.record
            is_hung = record.name in results.unresponsive or _has_timed_out(record.view)
            stall.record_probe(now, is_silent=is_hung)
            if stall.is_hung:
                if not is_hung:
                    yield record.apply(Trigger.RESPONDS, now)
            elif stall.keeps_clients and stall.affinity is Affinity.HASH:
                stall.server_probe.due = now + RECOVERY_PROBE_INTERVAL
            elif is_hung:
                evidence = FaultEvidence(Trigger.HANGS, stall.since, Attempts(record.view.requests))
                yield record.apply(Trigger.HANGS, now, evidence=evidence)
            else:
                stall.server_probe.record_attempt(now)

    def _suspected(self, roster: ServerRecords, membership: Membership, now: float) -> list[_Stall]:
        """Return the stalled servers that are hung if they ignore a direct probe."""
        suspected = []
        for stall in self._stalls.values():
            if stall.is_hung or now < stall.server_probe.due or not stall.record.view.is_http:
                continue
            if membership.is_lost(stall.server.member) and _hears_others(membership, stall.since, now):
                suspected.append(stall)
        if not suspected:
            return []
        others = (each for each in roster.records.values() if each not in self._stalls)
        working = {each.name.backend for each in others if is_substitute(each.view)}
        return [stall for stall in suspected if stall.server.backend in working]


def _hears_others(membership: Membership, since: float, now: float) -> bool:
    """Return whether the agent has heard a member recently, and after a server stalled at `since`."""
    recently = now - ISOLATION_PROBE_INTERVALS * membership.probe_interval
    return membership.last_heard > max(since + POLL_INTERVAL, recently)


def _has_timed_out(server: ServerView) -> bool:
    """Return whether the server is DOWN because a check timed out, rather than being refused or failing."""
    return server.is_down and server.check.has_timed_out
