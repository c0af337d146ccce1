"""Invariants of graceful leaves, checked from outside the nodes.

- A node must not mark a member as failed after that member has left gracefully, provided that no fault
  prevented the node from learning of the leave.
- A node that joins while a member is leaving must see that member as leaving.
"""

from collections.abc import Sequence

from gossip.serf.effects import Effect, MemberFailed, MemberLeft, PushPullReceived
from gossip.serf.members import MemberStatus
from gossip.sim.cluster import Cluster
from gossip.sim.errors import InvariantViolationError
from gossip.sim.host import Host, PauseMode
from gossip.sim.observer import Observer
from gossip.wire.messages import MemberState

LEAVE_IS_NOT_FAILURE = "a graceful leave is not reported as a failure"

MARGIN = 1.0
"""Seconds between two checks for faults. The end of a fault can go unnoticed for this long."""


class LeaveChecker(Observer):
    """Checks what the other nodes believe about members that leave gracefully.

    Hosts that are affected by a fault are exempt. A host is affected while its agent is paused or slow, or
    while a network fault applies to its links. The network's permanent packet loss does not count as a fault,
    because the protocol is designed to tolerate it.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.new_members_checked = 0
        self._cluster = cluster
        self._leave_broadcasts: dict[str, float] = {}  # when each host sent its leave broadcast
        self._last_fault_at: dict[str, float] = {}
        # Per draining member: since when all other nodes have seen it as leaving.
        self._known_since: dict[str, float] = {}

    def started(self, host: Host, now: float) -> None:
        """Discard the records for `host`, because the restarted agent has not begun to leave."""
        self._leave_broadcasts.pop(host.name, None)
        self._known_since.pop(host.name, None)

    def stopped(self, host: Host, now: float) -> None:
        """Record that the agent on `host` is no longer draining."""
        self._known_since.pop(host.name, None)

    def happened(self, what: str, now: float) -> None:
        """Record which hosts are affected by faults, because a fault may have begun or ended."""
        self._record_faults(now)

    def ticked(self, now: float) -> None:
        """Record which hosts are affected by faults, and which leaves are known to all nodes."""
        self._record_faults(now)
        for host in self._cluster.hosts.values():
            if (
                host.node is not None
                and host.node.status is MemberStatus.LEAVING
                and self._is_leave_known(host)
            ):
                self._known_since.setdefault(host.name, now)
            else:
                self._known_since.pop(host.name, None)

    def told(self, host: Host, effects: Sequence[Effect], now: float) -> None:
        """Record leave broadcasts, and check the failures and push/pulls that `host` reports."""
        for effect in effects:
            if isinstance(effect, MemberLeft) and effect.member.name == host.name:
                self._leave_broadcasts[host.name] = now
                self._known_since.pop(host.name, None)
            elif isinstance(effect, MemberFailed):
                self._check_failure(host, effect, now)
            elif isinstance(effect, PushPullReceived) and effect.initiated:
                self._check_new_member(host, effect, now)

    # --- failures -----------------------------------------------------------------------------------------

    def _check_failure(self, host: Host, effect: MemberFailed, now: float) -> None:
        name, evidence = effect.member.name, effect.evidence
        if evidence.reporter == name:
            raise InvariantViolationError(
                LEAVE_IS_NOT_FAILURE, f"{host.name} treats {name}'s leave broadcast as a failure", now
            )
        left_at = self._leave_broadcasts.get(name)
        if left_at is None or evidence.reporter != host.name:
            return  # the member did not leave, or another node declared the failure
        if evidence.suspected_at - host.offset < left_at or host.up_since > left_at:
            return  # the suspicion predates the leave, or this agent started after the leave
        since = left_at - MARGIN
        informed = [other.name for other in self._cluster.up() if self._lists_as_left(other, name)]
        if not any(self._is_fault_free(each, since) for each in informed):
            return  # no unaffected host knew of the leave and could have passed it on
        if self._is_fault_free(name, since) and self._is_fault_free(host.name, since):
            detail = f"{host.name} shows {name} failed, which sent its leave broadcast at {left_at:.1f}"
            raise InvariantViolationError(LEAVE_IS_NOT_FAILURE, detail, now)

    def _lists_as_left(self, host: Host, name: str) -> bool:
        member = host.node.member(name) if host.node is not None else None
        return host.name != name and member is not None and member.status is MemberStatus.LEFT

    # --- new members ---------------------------------------------------------------------------------------

    def _check_new_member(self, host: Host, effect: PushPullReceived, now: float) -> None:
        """Check that `host` sees the draining members as leaving after it has initiated a push/pull.

        The peer's reply can be as old as the stream timeout. A leave is therefore only checked if all nodes
        have known of it for at least that long.
        """
        max_reply_age = self._cluster.config.swim.stream_timeout + MARGIN
        live_members = {row.name for row in effect.nodes if row.state < MemberState.DEAD}
        for name, since in self._known_since.items():
            if now - since < max_reply_age or name not in live_members or name == host.name:
                continue
            assert host.node is not None
            member = host.node.member(name)
            self.new_members_checked += host.up_since > since
            if member is not None and member.status is MemberStatus.ALIVE:
                detail = f"{host.name} lists {name} as alive after a push/pull, but all others as leaving"
                raise InvariantViolationError("a new member sees which members are leaving", detail, now)

    def _is_leave_known(self, leaving_host: Host) -> bool:
        """Return whether every node that knows the member has received its leave intent."""
        for other in self._cluster.up():
            assert other.node is not None
            member = other.node.member(leaving_host.name)
            if other is leaving_host or member is None:
                continue
            if member.status is not MemberStatus.LEAVING or member.is_hearsay:
                return False
        return True

    # --- faults --------------------------------------------------------------------------------------------

    def _record_faults(self, now: float) -> None:
        for host in self._cluster.hosts.values():
            has_network_fault = self._cluster.network.is_disturbed(host.name)
            if has_network_fault or host.stall is not PauseMode.NONE or host.cost:
                self._last_fault_at[host.name] = now

    def _is_fault_free(self, name: str, since: float) -> bool:
        return self._last_fault_at.get(name, 0.0) < since
