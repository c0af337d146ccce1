"""Keeps waiting requests away from another application that takes over a crashed server's address. No I/O.

A health check cannot tell two applications apart, and containers reuse each other's addresses. If the next
application at an address passed the check of the crashed server, it would get all waiting requests at once.

So in a backend whose requests wait, a server that is DOWN while its agent is silent becomes *unverified*, and
is drained. The drain ends when the agent responds under its name, and advertises that address. No second
member is needed, because a crash of all containers leaves the load balancer alone.

The application may also have returned without its agent. So the drain ends at the latest when the server has
passed its health check for as long as a request can wait.
"""

from collections.abc import Iterable, Mapping
from math import inf

from lb.policy.plan import Server
from lb.policy.snapshot import PolicySnapshot
from lb.policy.traffic.inputs import Membership
from lb.policy.traffic.states import Record
from lb.policy.view import CheckState, ServerView

PROBE_TIME = 3
"""Seconds after a server has gone DOWN in which its agent is probed. Later, gossip's own probes suffice."""


class UnverifiedServers:
    """Finds the unverified servers. Call `update` after each poll.

    Attributes:
        drain_ends: the unverified servers, each with the end of its drain, or infinity while it is DOWN.
        to_probe: the members that gossip should probe now.
    """

    def __init__(self) -> None:
        self.drain_ends: Mapping[Server, float] = {}
        self.to_probe: set[str] = set()
        self._down: set[Server] = set()
        self._without_agent: set[Server] = set()  # known to run without their agents, so nothing is verified

    def update(
        self, records: Iterable[Record], decisions: PolicySnapshot, membership: Membership, now: float
    ) -> None:
        """Take the `records` of the backends that wait."""
        self.to_probe = set()
        drain_ends: dict[Server, float] = {}
        down: set[Server] = set()
        without_agent: set[Server] = set()
        for record in records:
            server, view = record.planned, record.view
            if server is None:
                continue
            has_failed = view.is_down and view.check.state is not CheckState.PENDING
            if has_failed:
                down.add(server)
            if has_failed and view.unchanged_for < PROBE_TIME:
                self.to_probe.add(server.member)
            if _is_vouched_for(server, decisions, membership, now):
                continue
            if server in self._without_agent or self._runs_without_agent(server, view, decisions, now):
                without_agent.add(server)
            elif has_failed:
                drain_ends[server] = inf
            elif server in self.drain_ends or server in self._down:
                wait = decisions.config.waits.get(server.backend, 0.0)
                drain_ends[server] = min(self.drain_ends.get(server, inf), now + wait)
        self.drain_ends, self._down, self._without_agent = drain_ends, down, without_agent

    def needs_fast_polls(self, membership: Membership) -> bool:
        """Return whether a drain may have to begin or to end at any moment."""
        if self.to_probe:
            return True
        return any(end < inf or membership.is_suspect(each.member) for each, end in self.drain_ends.items())

    def _runs_without_agent(
        self, server: Server, view: ServerView, decisions: PolicySnapshot, now: float
    ) -> bool:
        if server in self.drain_ends:
            return now >= self.drain_ends[server]
        member = decisions.members.get(server.member)
        if server in self._down or member is None or member.is_present:
            return False
        # While a check is running, its previous result may be older than the agent's failure.
        return view.is_usable and view.check.state is CheckState.PASSED and not view.check.is_running


def _is_vouched_for(server: Server, decisions: PolicySnapshot, membership: Membership, now: float) -> bool:
    """Return whether the agent of `server` responds, and advertises the address that `server` has."""
    member = decisions.members.get(server.member)
    if member is None or not member.is_present:
        return False
    if membership.is_lost(server.member) or membership.is_overdue(server.member, now):
        return False
    address = server.host, server.port
    return any(each.backend == server.backend and each.address == address for each in member.registrations)
