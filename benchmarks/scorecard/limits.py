"""The fixed limits of the figures. A comparison with the last release alone would let a figure creep.

The times consist mostly of the recipe's timeouts. Their limits leave room for a slow machine.
"""

from typing import NamedTuple

from benchmarks.scorecard.figures import Step

MAX_IMBALANCE = 0.3
MAX_CANARY_ERROR = 5
"""In percentage points."""


class Limits(NamedTuple):
    """The highest figures that pass in one step, and which times are also compared with the last release."""

    failed_requests: int = 0
    broken_pages: int = 0
    broken_in_two_tabs: int = 0
    stall: float = 5
    update_seconds: float = 0
    compares_stall: bool = True


_RESTART = Limits(stall=15)
_KILL = Limits(compares_stall=False)  # it is chance whether a request meets a killed container
# A second tab can move the page cookie to another release.
_UPDATE = Limits(broken_in_two_tabs=20, update_seconds=110)
_UPDATE_ONE = Limits(broken_in_two_tabs=15, update_seconds=50)

LIMITS = {
    Step.CACHE: Limits(),
    Step.SCALE_UP: Limits(),
    Step.SCALE_DOWN: Limits(),
    Step.RESTART: _RESTART,
    Step.RECREATE: _RESTART,
    Step.KILL: _KILL._replace(failed_requests=5, broken_pages=2, broken_in_two_tabs=2),  # requests in flight
    Step.QUIET_KILL: _KILL,
    Step.CANARY: Limits(broken_in_two_tabs=15),
    Step.UPDATE: _UPDATE,
    Step.ROLLBACK: _UPDATE,
    # The soak needs some failed requests as evidence.
    Step.BAD_RELEASE: Limits(failed_requests=20, broken_pages=20, broken_in_two_tabs=15, update_seconds=50),
    Step.UPDATE_ONE: _UPDATE_ONE,
    Step.ROLLBACK_ONE: _UPDATE_ONE,
    # An open WebSocket uses up `stop_grace_period`.
    Step.WEBSOCKET: _UPDATE_ONE._replace(update_seconds=70),
}
