"""Decides when to close the connections to a host that has vanished, so that their clients reconnect.

TCP sends no keepalive while data is unacknowledged. A WebSocket whose client keeps sending would therefore
stay open for about 16 minutes. Closing cannot be undone, so all of these must hold:

1. The server's member has failed, and failure detection has converged on that.
2. For `CLOSE_AFTER`, the host has neither accepted nor refused a connection, to the server or to the agent.
3. During that time, the local agent has heard from other members.
4. No request is still connecting to the server. Such a request goes to another server after its timeout.

A database blocks a client after many connections without a handshake. So the server's own port is probed only
while the agent is silent and the health check does not pass. If health checks are more than `CHECK_LAG`
apart, a pass may be outdated. It then counts only after the host has accepted one probe.

The kernel of a paused host accepts connections only until its queues are full. So a host that accepts a
connection counts as paused until its member returns.
"""

from collections.abc import Container, Mapping, Set

from lb.policy.inputs import isolated_after
from lb.policy.plan import Plan, Server
from lb.policy.rules import WaitReason
from lb.policy.snapshot import PolicySnapshot
from lb.policy.traffic.inputs import BackendRules, Membership
from lb.policy.view import CheckState, ServerName, Servers

CLOSE_AFTER = 21.0
"""Seconds. TCP keepalive must act first, because only then does HAProxy retry idempotent requests."""
CHECK_LAG = 5.0
"""Seconds for which HAProxy may still show a passed health check after the host has vanished."""
REDISPATCH_TIME = 1.0
"""Seconds that a request gets to leave the server after its connection has timed out."""


class VanishedServers:
    """About once a second, call `to_probe`, and pass the results to `to_close`.

    Attributes:
        awaits_connects: whether `to_close` has left connections open only because of rule 4.
    """

    def __init__(self) -> None:
        self.awaits_connects = False
        self._planned: Mapping[ServerName, Server] = {}
        self._known: dict[ServerName, Server] = {}  # also the removed servers that HAProxy still has
        self._paused: set[Server] = set()
        self._confirmed: set[Server] = set()  # a probe has confirmed their rare health checks
        self._views: Servers = {}
        self._rules: Mapping[str, BackendRules] = {}
        self._silent_since: Mapping[Server, float] = {}
        self._down_since: Mapping[Server, float] = {}  # of the silent servers that get no new connections

    def to_probe(
        self, views: Servers, plan: Plan, rules: Mapping[str, BackendRules], membership: Membership
    ) -> list[Server]:
        """Return the servers that have connections, and whose host may have vanished."""
        self._views, self._rules = views, rules
        if plan.server_by_name is not self._planned:
            self._planned = plan.server_by_name
            self._known = {name: each for name, each in self._known.items() if name in views}
            self._known |= self._planned
        self._paused = {each for each in self._paused if membership.is_lost(each.member)}
        self._confirmed = {each for each in self._confirmed if membership.is_lost(each.member)}
        backends = {name for name, each in rules.items() if each.may_close_streams}
        busy = (self._known.get(name) for name, view in views.items() if view.requests)
        lost = (each for each in busy if each and membership.is_lost(each.member))
        return [each for each in lost if each.backend in backends and each not in self._paused]

    def passes_check(self, server: Server) -> bool:
        """Return whether HAProxy's health check replaces the probe of a server from `to_probe`."""
        return self._shows_pass(server) and not self._has_outdated_pass(server)

    def _shows_pass(self, server: Server) -> bool:
        view = self._views[server.full_name]
        return view.is_reachable and view.check.state is CheckState.PASSED

    def _has_outdated_pass(self, server: Server) -> bool:
        is_rare = self._rules[server.backend].check_interval > CHECK_LAG
        return is_rare and self._shows_pass(server) and server not in self._confirmed

    def to_close(
        self,
        silent: Set[Server],
        paused: Set[Server],
        decisions: PolicySnapshot,
        membership: Membership,
        now: float,
        connecting: Container[ServerName] | None = None,
    ) -> list[Server]:
        """Return the servers whose connections must be closed now.

        The hosts of the `silent` servers have ignored all probes. Those of the `paused` servers have
        accepted a connection. `connecting` has the servers to which a request is connecting, if known.
        """
        confirmed = set(filter(self._has_outdated_pass, paused))
        self._confirmed |= confirmed
        self._paused |= paused - confirmed
        is_isolated = now > isolated_after(membership.last_heard, membership.probe_interval)
        since = {} if is_isolated else {each: self._silence_began(each, now) for each in silent}
        down = (each for each in since if not self._views[each.full_name].is_reachable)
        self._down_since = {each: self._down_since.get(each, now) for each in down}
        due = (
            each for each in since if now >= since[each] + CLOSE_AFTER and membership.has_failed(each.member)
        )
        converged = [each for each in due if self._has_converged(each, decisions)]
        vanished = [each for each in converged if not self._may_be_connecting(each, now, connecting)]
        self.awaits_connects = len(vanished) < len(converged)
        for server in vanished:
            del since[server]  # an outdated view must not close them twice
        self._silent_since = since
        return vanished

    def _silence_began(self, server: Server, now: float) -> float:
        began = self._silent_since.get(server, now)
        return max(began, now - CHECK_LAG) if self.passes_check(server) else began

    def _may_be_connecting(
        self, server: Server, now: float, connecting: Container[ServerName] | None
    ) -> bool:
        """Return whether a request may still be connecting to `server`, and would then go elsewhere."""
        if connecting is not None and server.full_name not in connecting:
            return False
        if self._has_outdated_pass(server):
            return True  # it is still in rotation, so a request may have begun at any time
        if server not in self._down_since:
            return False  # it is kept in rotation as a last server, so its requests have no other server
        timeout = self._rules[server.backend].connect_timeout
        return now < self._down_since[server] + timeout + REDISPATCH_TIME

    def _has_converged(self, server: Server, decisions: PolicySnapshot) -> bool:
        """Return whether the policy has removed `server`, or keeps it as a last server or for a pass."""
        if server.full_name not in self._planned:
            return True
        reasons = {note.detail for note in decisions.notes if note.key == server.key}
        if WaitReason.DISPUTED in reasons:
            return self._has_outdated_pass(server) and not decisions.is_minority
        return WaitReason.LAST in reasons
