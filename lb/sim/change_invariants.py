"""Invariants for every configuration change, checked against the servers that really respond at that time.

1. A server that responds is never removed only because gossip reports its member as failed or absent.
2. A backend that has a responding server before a change still has one afterwards.
"""

from collections.abc import Callable, Iterable

from gossip.sim.errors import InvariantViolationError
from lb.policy.decision import PlanStep, Reason
from lb.policy.plan import Server

NOT_GOSSIP_ALONE = "a responding server is never removed because of gossip alone"
LAST_SERVER = "a change never removes the last responding server of a backend"


def check_step(
    step: PlanStep,
    responds: Callable[[Server], bool],
    is_up: Callable[[Server], bool],
    at: float,
    history: Iterable[str] = (),
) -> None:
    """Check that `step` violates neither invariant.

    Args:
        step: the change to check.
        responds: returns whether a server really responds.
        is_up: returns whether HAProxy reports a server UP, which lags behind reality.
        at: the simulation time in seconds.
        history: log lines to include in the error.

    Raises:
        InvariantViolationError: the step violates an invariant.
    """
    after = {server.key for server in step.after.servers}
    reasons = {change.key: change.reason for change in step.decision.changes}
    for server in step.before.servers:
        reason = reasons.get(server.key)
        is_removed = server.key not in after and reason in (Reason.FAILED, Reason.ABSENT)
        if is_removed and responds(server) and is_up(server):
            raise InvariantViolationError(NOT_GOSSIP_ALONE, f"{server.member} {reason}", at, history)
    for before, now in zip(step.before.backends, step.after.backends, strict=True):
        if before == now or not any(responds(server) and is_up(server) for server in before.servers):
            continue
        if not any(responds(server) or is_up(server) for server in now.servers):
            raise InvariantViolationError(LAST_SERVER, before.name, at, history)
