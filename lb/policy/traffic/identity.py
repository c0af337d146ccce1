"""Keeps waiting requests away from another application that takes over a crashed server's address. No I/O.

A health check cannot tell two applications apart, and containers reuse each other's addresses. If the next
application at an address passed the check of the crashed server, it would get all waiting requests at once.

So in a backend whose requests wait, a server that is DOWN while its agent is silent becomes *unverified*, and
is drained. The drain ends when the agent responds under its name, and advertises the address that the load
balancer uses. No second member is needed, because a crash of all containers leaves the load balancer alone.

The application may also have returned without its agent. So the drain ends at the latest when the server has
passed its health check for as long as a request can wait. A server that runs without its agent is left to its
health check until the agent returns.
"""

from collections.abc import Iterable, Mapping
from math import inf

from lb.policy.plan import Server, ServerKey
from lb.policy.rules import STALE_CHECK_TIME
from lb.policy.snapshot import PolicySnapshot
from lb.policy.traffic.inputs import Membership
from lb.policy.traffic.states import ServerRecord
from lb.policy.view import CheckState, ServerView

PROBE_TIME = 3
"""Seconds after a server has gone DOWN in which its agent is probed. Later, gossip's own probes suffice."""


class UnverifiedServers:
    """Finds the unverified servers. Call `update` after each poll.

    Attributes:
        servers: the unverified servers.
        to_probe: the members that gossip should probe now.
    """

    def __init__(self) -> None:
        self.servers: list[Server] = []
        self.to_probe: set[str] = set()
        self._drain_ends: Mapping[ServerKey, float] = {}  # infinity while the server is DOWN
        self._down: set[ServerKey] = set()
        self._without_agent: set[ServerKey] = set()
        self._known_members: set[str] = set()  # of the unverified servers

    def update(
        self, records: Iterable[ServerRecord], decisions: PolicySnapshot, membership: Membership, now: float
    ) -> None:
        """Take the `records` of the backends that wait."""
        self.servers, self.to_probe = [], set()
        drain_ends: dict[ServerKey, float] = {}
        down: set[ServerKey] = set()
        without_agent: set[ServerKey] = set()
        for record in records:
            server, view = record.planned, record.view
            if server is None:
                continue
            key = server.key
            if view.is_down and view.check.state is not CheckState.PENDING:
                down.add(key)
            # The number of probes is limited, so a member that is already suspect gets none.
            if key in down and view.unchanged_for < PROBE_TIME and not membership.is_lost(server.member):
                self.to_probe.add(server.member)
            # The agent's silence shows only one poll after the probe, and the server may be UP by then.
            is_doubtful = key in down or key in self._down or key in self._drain_ends
            if not is_doubtful and key not in self._without_agent:
                if _has_outlived_agent(server, view, decisions, now):
                    without_agent.add(key)
            elif _is_vouched_for(server, view, decisions, membership, now):
                continue
            elif key in self._without_agent or now >= self._drain_ends.get(key, inf):
                without_agent.add(key)
            else:
                latest_end = now + decisions.config.waits[server.backend]
                drain_ends[key] = inf if key in down else min(self._drain_ends.get(key, inf), latest_end)
                self.servers.append(server)
        self._drain_ends, self._down, self._without_agent = drain_ends, down, without_agent
        self._known_members = {each.member for each in self.servers if each.member in decisions.members}

    def needs_fast_polls(self, membership: Membership) -> bool:
        """Return whether a drain may have to begin or to end at any moment."""
        if self.to_probe or any(end < inf for end in self._drain_ends.values()):
            return True
        return not all(map(membership.has_failed, self._known_members))


def _has_outlived_agent(server: Server, view: ServerView, decisions: PolicySnapshot, now: float) -> bool:
    """Return whether `server` has passed a health check that began after its agent had stopped."""
    member = decisions.members.get(server.member)
    if member is None or member.is_present or now < member.changed_at + STALE_CHECK_TIME:
        return False
    # While a check is running, the view still has the previous result.
    return view.is_usable and view.check.state is CheckState.PASSED and not view.check.is_running


def _is_vouched_for(
    server: Server, view: ServerView, decisions: PolicySnapshot, membership: Membership, now: float
) -> bool:
    """Return whether the agent of `server` responds, and advertises the address that requests would go to."""
    member = decisions.members.get(server.member)
    if member is None or not member.is_present:
        return False
    if membership.is_lost(server.member) or membership.is_overdue(server.member, now):
        return False
    if view.address not in ("", server.address):  # the load balancer has not moved the server yet
        return False
    address = server.host, server.port
    return any(each.backend == server.backend and each.address == address for each in member.registrations)
