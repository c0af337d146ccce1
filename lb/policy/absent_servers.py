"""Remembers the servers that were removed because of a failure, and that may be back soon. No I/O.

Such a server leaves the configuration within seconds, although many outages end a little later. A load
balancer can keep the server in maintenance meanwhile. The server then returns with the weight that an
operator gave it, and without the reload that some backends need for a new server.
"""

from lb.policy.decision import PlanStep, Reason
from lb.policy.plan import Server

KEEP_TIME = 300.0
MAX_SERVERS = 200
"""The most recently removed servers are kept."""


class AbsentServers:
    """The servers that the load balancer should not delete yet.

    A server stays listed after its return, because the load balancer applies that return a moment later.
    """

    def __init__(self) -> None:
        self._removed_at: dict[Server, float] = {}  # oldest first

    def note_step(self, step: PlanStep, now: float) -> None:
        """Record the servers that `step` removes, and forget those whose address or name it reuses."""
        changes = step.decision.changes
        failed = {change.key for change in changes if change.reason is Reason.FAILED}
        for server in step.before.without(step.after):
            self._removed_at.pop(server, None)
            if server.key in failed:
                self._removed_at[server] = now
        added = list(step.after.without(step.before)) if self._removed_at else []
        by_name = {server.full_name: server for server in added}
        members = {server.address: server.member for server in added}
        self._removed_at = {
            server: removed_at
            for server, removed_at in list(self._removed_at.items())[-MAX_SERVERS:]
            if by_name.get(server.full_name, server) == server
            if members.get(server.address, server.member) == server.member
        }

    def at(self, now: float) -> frozenset[Server]:
        """Return the servers to keep at the time `now`."""
        return frozenset(server for server, since in self._removed_at.items() if now < since + KEEP_TIME)
