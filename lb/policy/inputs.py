"""The inputs of a decision, other than the members and their registrations."""

from collections.abc import Mapping

from msgspec import Struct

from lb.policy.health import Health, HealthByServer
from lb.policy.plan import ServerKey
from lb.policy.rotation import Cause, ReportedCauses

ISOLATION_PROBES = 4
"""The number of probe intervals without a message after which this node counts as isolated.

Shorter gaps are normal when one of two peers crashes.
"""


def isolated_after(last_heard: float, probe_interval: float) -> float:
    """Return the time after which this node counts as isolated, unless another message arrives."""
    return last_heard + ISOLATION_PROBES * probe_interval


class PolicyInputs(Struct, frozen=True, kw_only=True):
    """What is known at the time of a decision. Times are seconds on the caller's monotonic clock."""

    suspects: frozenset[str]  # names of all suspect members
    probe_interval: float
    last_heard: float  # time of the last valid message from a known, unsuspected member, or -inf
    others_alive: int  # other members that are alive or suspect
    others_lost: int = 0  # failed members that may be behind a partition: `lb.policy.partition`
    local_health: int = 0  # Lifeguard's score; above 0, other members have not responded to this node either
    # (failed, left or suspect member, its agent's host) -> the live member that now has the agent's address
    successors: Mapping[tuple[str, str], str] = {}
    healths: HealthByServer = {}  # health check results
    answering: frozenset[tuple[str, int]] = frozenset()  # hosts and ports that just accepted a connection
    reported: ReportedCauses = ReportedCauses()
    waits: Mapping[str, float] = {}  # see `lb.policy.plan.PlanConfig.waits`
    waiting_by_default: frozenset[str] = frozenset()  # see `lb.policy.plan.PlanConfig.waiting_by_default`
    static_servers: Mapping[str, int] = {}  # backend -> the operator's own servers that could take requests
    sticky_backends: frozenset[str] = frozenset()  # those that tie clients to their servers

    def is_displaced(self, member: str, host: str) -> bool:
        """Return whether `member` is suspect and another member has taken over its agent's address at `host`.

        The member's server on `host` is then gone, and gossip will soon report the failure. A service that
        runs on a different host than its agent may still be running.
        """
        return member in self.suspects and (member, host) in self.successors

    def check_result(self, server: ServerKey) -> Health:
        """Return what HAProxy's health check alone says about `server`."""
        return self.healths.get(server, Health.UNKNOWN)

    def health(self, server: ServerKey) -> Health:
        """Return the health of `server`. An unresponsive server is DOWN even if its health check passes."""
        checked = self.check_result(server)
        applies = self.reported.applies
        is_hung = applies(Cause.UNRESPONSIVE, server) or applies(Cause.STALLED, server)
        if is_hung and not checked.is_down:
            return Health.DOWN
        return checked

    def is_isolated(self, now: float) -> bool:
        """Return whether no trusted member has been heard from for `ISOLATION_PROBES` probe intervals."""
        return now > isolated_after(self.last_heard, self.probe_interval)

    @property
    def is_minority(self) -> bool:
        """Whether this node is alone, or has lost more members than remain (this node included).

        Being alone must count by itself, because failures are forgotten after a while and a load balancer
        that has just started has seen none. Otherwise, a deploy that such a load balancer cannot see would
        make it remove each server that restarts.
        """
        return self.others_lost > self.others_alive + 1 or not self.others_alive

    @property
    def may_be_cut_off(self) -> bool:
        """Whether this node is in the minority, or the health checks suggest that it soon will be.

        The health checks notice a partition at once, whereas gossip declares the members failed one by one.
        """
        hosts = {member for member, _, _ in self.healths}
        reachable = {member for (member, _, _), health in self.healths.items() if health is not Health.DOWN}
        return self.is_minority or len(hosts - reachable) > len(reachable) + 1
