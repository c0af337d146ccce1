"""The balancer's log of its decisions: one line for each server, and one for each wait.

A line about a server has its name, the reason, the reporters, how long it took, and HAProxy's verdict. A line
about a wait says what it waits for, which servers are kept meanwhile, and the remedy. Faults of a member are
logged once.
"""

import logging
from collections.abc import Hashable, Mapping, Sequence

from gossip.settings.duration import Seconds
from lb.policy.decision import ChangeDetails, PolicyPhase, PolicyState, Reason
from lb.policy.health import Health
from lb.policy.plan import NO_BACKEND, MappedName, Rejection, Server
from lb.policy.reconciler import PlanStep
from lb.policy.rules import WaitReason

log = logging.getLogger("lb")

MAX_REMEMBERED_COMPLAINTS = 4096
"""Complaints that are not logged again; beyond that, the oldest is forgotten, and may be logged once more."""
MAX_NAMES = 10
"""Servers named in one line."""

_WAITS: Mapping[str, tuple[str, str]] = {
    WaitReason.ISOLATED: (
        "to hear from a member of the cluster",
        "check the network between this agent and its peers",
    ),
    WaitReason.MOVING: (
        "haproxy to report the servers DOWN, or their new addresses to answer",
        "start the servers at the announced addresses, or correct the members' tags",
    ),
    WaitReason.LAST: ("another server to be UP", "start a server: the last servers of a backend are kept"),
    WaitReason.DISPUTED: (
        "haproxy to report the servers DOWN, or their members to return or leave",
        "restart the agents of these servers, or stop the servers",
    ),
    WaitReason.SILENT: ("servers that answer nothing, and may be cut off, to return, 30s at most", ""),
    WaitReason.MINORITY: (
        "the larger part of the cluster to return, 5m at most once others are heard",
        "check the network between this agent and its peers",
    ),
    WaitReason.UNCONFIRMED: (
        "haproxy's view of the servers",
        "check the admin socket, and that the template's server lines have a check",
    ),
}
"""For each detail of a state, what it waits for, and the remedy."""


def waits_and_remedies(state: PolicyState) -> tuple[str, str]:
    """Return what a state waits for, and what a person can do; empty if there is nothing."""
    waits = [_WAITS[word] for word in state.detail.split(",") if word in _WAITS]
    return "; ".join(wait for wait, _ in waits), "; ".join(remedy for _, remedy in waits if remedy)


class DecisionLog:
    """Writes the log lines."""

    __slots__ = ("_full", "_known")

    def __init__(self) -> None:
        self._known: dict[Hashable, None] = {}
        self._full: frozenset[str] = frozenset()

    def complain(self, about: Rejection | MappedName) -> None:
        """Log that a member cannot have what it asks for, or that its name may not be in a file."""
        if about in self._known:
            return
        if len(self._known) >= MAX_REMEMBERED_COMPLAINTS:
            del self._known[next(iter(self._known))]
        self._known[about] = None
        if isinstance(about, Rejection) and about.service:
            extra = {"member": about.member, "service": about.service, "reason": about.reason}
            # Of several balancers in one cluster, each may have other backends.
            log.log(
                logging.INFO if about.reason == NO_BACKEND else logging.WARNING,
                "service ignored",
                extra=extra,
            )
        elif isinstance(about, Rejection):
            log.warning("member ignored", extra={"member": about.member, "reason": about.reason})
        else:
            log.warning("member renamed", extra={"member": about.member, "server": about.server})

    def tell_changes(self, step: PlanStep) -> None:
        """Log each server that enters, changes or leaves the plan."""
        before = {server.key: server for server in step.before.servers}
        after = {server.key: server for server in step.after.servers}
        for account in step.decision.accounts:
            key = account.change.key
            server = after.get(key) or before.get(key)
            if server is not None:
                _tell(account, server, is_in=key in after, was_in=key in before)

    def tell_state(self, state: PolicyState, previous: str, lasted: float, kept: Sequence[str]) -> None:
        """Log that the state has changed after `lasted` seconds, and which servers the new one keeps."""
        fields: dict[str, object] = {"event": "lb.state", "state": str(state), "previous": previous}
        fields["for"] = Seconds(lasted)
        waits_for, remedies = waits_and_remedies(state)
        if waits_for:
            fields["waits_for"] = waits_for
        if waits_for and kept:
            more = f" and {len(kept) - MAX_NAMES} more" if len(kept) > MAX_NAMES else ""
            fields["kept"] = ",".join(kept[:MAX_NAMES]) + more
        if remedies:
            fields["do"] = remedies
        is_grave = state.phase in (PolicyPhase.HELD, PolicyPhase.DEGRADED)
        log.log(logging.WARNING if is_grave else logging.INFO, "state changed", extra=fields)

    def tell_room(self, full: Mapping[str, int]) -> None:
        """Log when a backend becomes full, and when it has room again."""
        for backend in sorted(full.keys() - self._full):
            fields = {
                "event": "lb.full",
                "backend": backend,
                "waiting": full[backend],
                "turned_away": sum(full.values()),
            }
            do = "look for members that nobody started; without encryption anybody can announce them"
            log.error("backend is full: new servers wait", extra={**fields, "do": do})
        for backend in sorted(self._full - full.keys()):
            log.info("backend has room again", extra={"event": "lb.full", "backend": backend})
        self._full = frozenset(full)


def _tell(account: ChangeDetails, server: Server, *, is_in: bool, was_in: bool) -> None:
    change = account.change
    text = "server removed" if not is_in else "server changed" if was_in else "server added"
    fields: dict[str, object] = {"event": "lb.change", "server": f"{server.backend}/{server.name}"}
    if server.name != server.member:
        fields["member"] = server.member
    fields |= {"addr": server.address, "reason": str(change.reason)}
    if change.successor:
        fields["successor"] = change.successor
    fields["said_by"] = ",".join(account.said_by) or "nobody"
    fields["after"] = Seconds(account.seconds)
    if account.health is not Health.UNKNOWN:
        fields["haproxy"] = str(account.health).partition(",")[0]  # without the details
    is_loss = change.reason in (Reason.FAILED, Reason.ABSENT)
    log.log(logging.WARNING if is_loss else logging.INFO, text, extra=fields)
