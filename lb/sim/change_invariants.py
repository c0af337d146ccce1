"""Rules that no swap may break, judged by the servers that really answer at the time of the swap.

Two rules. A server that answers is never removed for a failure or an absence, which only gossip reports. And
a backend with a server that answers still has one after the swap.
"""

from collections.abc import Callable, Iterable

from gossip.sim.errors import InvariantViolationError
from lb.policy.decision import Reason
from lb.policy.plan import Server
from lb.policy.reconciler import PlanStep

TWO_WITNESSES = "no server that answers is removed on gossip's word alone"
LAST_SERVER = "no swap takes the last server that answers out of a backend"


def check_step(
    step: PlanStep,
    answers: Callable[[Server], bool],
    is_up: Callable[[Server], bool],
    at: float,
    history: Iterable[str] = (),
) -> None:
    """Check a step at the world's time `at`.

    Args:
        step: what changed.
        answers: the truth about a server.
        is_up: the balancer's word on it, which lags behind.
        at: seconds.
        history: lines that explain a broken rule.

    Raises:
        RuleBrokenError: the step breaks one of the rules.
    """
    after = {server.key for server in step.after.servers}
    reasons = {change.key: change.reason for change in step.decision.changes}
    for server in step.before.servers:
        reason = reasons.get(server.key)
        is_removed = server.key not in after and reason in (Reason.FAILED, Reason.ABSENT)
        if is_removed and answers(server) and is_up(server):
            raise InvariantViolationError(TWO_WITNESSES, _explained(f"{server.member} {reason}", history), at)
    for before, now in zip(step.before.backends, step.after.backends, strict=True):
        # A container that its agent has withdrawn must go, even if its successor answers at the address.
        ours = (s for s in before.servers if not (s.instance and reasons.get(s.key) is Reason.WITHDRAWN))
        if before == now or not any(answers(server) and is_up(server) for server in ours):
            continue
        if not any(answers(server) or is_up(server) for server in now.servers):
            raise InvariantViolationError(LAST_SERVER, _explained(before.name, history), at)


def _explained(detail: str, history: Iterable[str]) -> str:
    return "\n".join((detail, *history))
