"""What the balancer would do next if nothing else happened: the state machine itself, on a copy."""

from msgspec import Struct
from msgspec.structs import replace

from lb.policy.decision import Decision
from lb.policy.inputs import PolicyInputs
from lb.policy.rules import AGREED_FOR
from lb.policy.server_set import SLOW_RECHECK, ServerSet

HORIZON = max(AGREED_FOR.values()) + 60.0
"""Seconds to look ahead: longer than any wait that ends by itself."""
MAX_LOOKS = 1000
SLACK = 0.2
"""How much later than necessary a look may be, as a share of the time until then: some waits look four times
a second, and each look at a thousand servers takes 20 ms."""


class Forecast(Struct, frozen=True):
    """The next decision that changes the file, and the seconds until then."""

    decision: Decision
    seconds: float


def forecast(servers: ServerSet, view: PolicyInputs, now: float) -> Forecast | None:
    """Return what `servers`, a copy, decides next, None if it waits for somebody; takes up to a second."""
    at = now
    for _ in range(MAX_LOOKS):
        # Peers are heard as before.
        decision = servers.handle_timeout(replace(view, last_heard=view.last_heard + at - now), at)
        if decision is not None and decision.changes:
            return Forecast(decision, at - now)
        due = servers.next_deadline()
        at = max(due, at + SLACK * (at - now)) if due <= at + SLOW_RECHECK else due
        if at > now + HORIZON:
            break
    return None
