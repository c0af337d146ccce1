"""Predicts the next configuration change by running a copy of the state machine ahead in time."""

from msgspec import Struct
from msgspec.structs import replace

from lb.policy.decision import Decision
from lb.policy.inputs import PolicyInputs
from lb.policy.rules import CONFIRMATION_TIME
from lb.policy.server_set import SLOW_POLL_INTERVAL, ServerSet

HORIZON = max(CONFIRMATION_TIME.values()) + 60.0
"""Seconds to simulate. This is longer than any wait that ends by itself."""
MAX_STEPS = 1000
"""The maximum number of decisions to simulate."""
SLACK = 0.2
"""How late a simulated poll may be, as a fraction of the time that has been simulated so far.

Skipping polls keeps the dry run short. Some waits poll four times a second, and each poll takes 20 ms with a
thousand servers.
"""


class Forecast(Struct, frozen=True):
    """The next decision that changes the configuration, and the number of seconds until it is made."""

    decision: Decision
    seconds: float


def forecast(servers: ServerSet, inputs: PolicyInputs, now: float) -> Forecast | None:
    """Return the next change if the inputs stay the same, or None if no change happens by itself.

    This modifies `servers`, so pass a copy. It can take up to a second.
    """
    at = now
    for _ in range(MAX_STEPS):
        # Assume that messages from peers keep arriving as they do now.
        decision = servers.handle_timeout(replace(inputs, last_heard=inputs.last_heard + at - now), at)
        if decision is not None and decision.changes:
            return Forecast(decision, at - now)
        due = servers.next_deadline()
        at = max(due, at + SLACK * (at - now)) if due <= at + SLOW_POLL_INTERVAL else due
        if at > now + HORIZON:
            break
    return None
