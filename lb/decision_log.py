"""Logs the policy's decisions: one line for each server change, and one for each change of state.

A line about a server gives its name, the reason, the members that reported it, the delay, and its health in
HAProxy. A line about a wait says what the policy is waiting for, which servers it keeps in the meantime, and
what the operator can do. A rejected or renamed member is logged only once.
"""

import logging
from collections.abc import Collection, Hashable, Mapping, Sequence

from gossip.settings.duration import Seconds
from gossip.text.phrases import listed
from lb.policy.decision import ChangeDetails, PlanStep, PolicyPhase, PolicyState, Reason
from lb.policy.health import Health
from lb.policy.plan import MappedName, Rejection, RejectionKind, Server
from lb.policy.rules import WaitReason

log = logging.getLogger("lb")

MAX_REMEMBERED_PROBLEMS = 4096
"""How many rejections and renames are remembered so that they are not logged again.

Beyond this limit, the oldest is forgotten and may be logged a second time.
"""
MAX_NAMES = 10
"""The maximum number of servers that one log line names."""

_CHECK_PEERS = "check that the other agents are running, and the network between this agent and its peers"
_START_PEERS = "the servers' hosts respond, but nothing listens: start the applications and their agents"
_WAITS: Mapping[str, tuple[str, str]] = {
    WaitReason.ISOLATED: (
        "to hear from a member of the cluster",
        _CHECK_PEERS,
    ),
    WaitReason.MOVING: (
        "haproxy to report the servers DOWN, or their new addresses to answer",
        "start the servers at the announced addresses, or correct the members' tags",
    ),
    WaitReason.LAST: ("another server to be UP", "start a server: the last servers of a backend are kept"),
    WaitReason.DISPUTED: (
        "haproxy to report the servers DOWN, or their members to return or leave",
        "restart the agents of these servers, or stop servers that you no longer need; "
        "if an agent is running, run 'gossip doctor' on its host",
    ),
    WaitReason.SILENT: ("unresponsive servers to recover, in case they are only cut off (at most 30s)", ""),
    WaitReason.MINORITY: (
        "most of the cluster to become reachable again (at most 5m, if some members are reachable)",
        _CHECK_PEERS,
    ),
    WaitReason.UNCONFIRMED: (
        "haproxy's view of the servers",
        "check the admin socket, and that the template's server lines have a check",
    ),
}
"""For each `WaitReason`: what the policy is waiting for, and what the operator can do."""


def waits_and_remedies(state: PolicyState, healths: Collection[Health]) -> tuple[str, str]:
    """Return what `state` is waiting for, and what the operator can do. Either text can be empty.

    `healths` has the health of each server.
    """
    waits = [_WAITS[reason] for reason in state.detail.split(",") if reason in _WAITS]
    remedies = "; ".join(remedy for _, remedy in waits if remedy)
    if remedies and set(healths) == {Health.REFUSED}:  # a refusal shows that the network works
        remedies = _START_PEERS
    return "; ".join(wait for wait, _ in waits), remedies


class DecisionLog:
    """Logs the policy's decisions, and remembers enough to avoid repeating itself."""

    __slots__ = ("_full", "_logged")

    def __init__(self) -> None:
        self._logged: dict[Hashable, None] = {}
        self._full: frozenset[str] = frozenset()

    def complain(self, problem: Rejection | MappedName) -> None:
        """Log that a member or service was rejected, or that a member's name was replaced, but only once."""
        if problem in self._logged:
            return
        if len(self._logged) >= MAX_REMEMBERED_PROBLEMS:
            del self._logged[next(iter(self._logged))]
        self._logged[problem] = None
        if isinstance(problem, Rejection) and problem.service:
            extra = {"member": problem.member, "service": problem.service, "reason": problem.reason}
            if problem.kind is RejectionKind.WEIGHT:
                log.warning("weight ignored", extra=extra)
                return
            # This is no cause for a warning: load balancers in one cluster may have different backends.
            log.log(
                logging.INFO if problem.kind is RejectionKind.UNKNOWN_BACKEND else logging.WARNING,
                "service ignored",
                extra=extra,
            )
        elif isinstance(problem, Rejection):
            log.warning("member ignored", extra={"member": problem.member, "reason": problem.reason})
        else:
            log.warning("member renamed", extra={"member": problem.member, "server": problem.server})

    def log_changes(self, step: PlanStep) -> None:
        """Log each server that `step` adds, changes or removes."""
        for details in step.decision.accounts:
            before, after = step.before.server(details.change.key), step.after.server(details.change.key)
            if (server := after or before) is not None:
                _log_change(details, server, is_planned=after is not None, was_planned=before is not None)

    def log_state(
        self,
        state: PolicyState,
        previous: str,
        lasted: float,
        kept: Sequence[str],
        healths: Collection[Health] = (),
    ) -> None:
        """Log the new `state` and the servers that it keeps. The `previous` state lasted `lasted` seconds."""
        fields: dict[str, object] = {"event": "lb.state", "state": str(state), "previous": previous}
        fields["for"] = Seconds(lasted)
        waits_for, remedies = waits_and_remedies(state, healths)
        if waits_for:
            fields["waits_for"] = waits_for
        if waits_for and kept:
            fields["kept"] = listed(kept, MAX_NAMES, separator=",")
        if remedies:
            fields["do"] = remedies
        needs_attention = state.phase in (PolicyPhase.HELD, PolicyPhase.DEGRADED)
        log.log(logging.WARNING if needs_attention else logging.INFO, "state changed", extra=fields)

    def log_capacity(self, full: Mapping[str, int]) -> None:
        """Log each backend that has become full, and each backend that has room again."""
        for backend in sorted(full.keys() - self._full):
            fields = {
                "event": "lb.full",
                "backend": backend,
                "waiting": full[backend],
                "turned_away": sum(full.values()),
            }
            do = "check for unknown members: without encryption, any host can announce members"
            log.error("backend is full: new servers wait", extra={**fields, "do": do})
        for backend in sorted(self._full - full.keys()):
            log.info("backend has room again", extra={"event": "lb.full", "backend": backend})
        self._full = frozenset(full)


def _log_change(details: ChangeDetails, server: Server, *, is_planned: bool, was_planned: bool) -> None:
    change = details.change
    text = "server removed" if not is_planned else "server changed" if was_planned else "server added"
    fields: dict[str, object] = {"event": "lb.change", "server": f"{server.backend}/{server.name}"}
    if server.name != server.member:
        fields["member"] = server.member
    fields |= {"addr": server.address, "reason": str(change.reason)}
    if is_planned:
        fields["weight"] = server.weight
    if change.successor:
        fields["successor"] = change.successor
    fields["said_by"] = ",".join(details.said_by) or "nobody"
    fields["after"] = Seconds(details.seconds)
    if details.health is not Health.UNKNOWN:
        # without the part after the comma, such as "drained"
        fields["haproxy"] = str(details.health).partition(",")[0]
    is_failure = change.reason in (Reason.FAILED, Reason.ABSENT)
    log.log(logging.WARNING if is_failure else logging.INFO, text, extra=fields)
