"""Turns the policy's decisions into the updates that a load balancer has not received yet. No I/O.

`lb.controller` and the simulator both take this step, and only perform the updates differently.
"""

from collections.abc import Iterator

from msgspec import Struct

from lb.policy.holds import HeldServers
from lb.policy.plan import Plan, Server
from lb.policy.reconciler import Reconciler


class Drain(Struct, frozen=True):
    """Drain exactly these servers."""

    servers: frozenset[Server]


class BalancerUpdates:
    """Remembers what one load balancer has received. None stands for nothing."""

    def __init__(self, plan: Plan | None) -> None:
        self.drained: frozenset[Server] = frozenset()
        self.held: HeldServers | None = None
        self.plan = plan

    def due(self, reconciler: Reconciler, now: float) -> Iterator[Drain | HeldServers | Plan]:
        """Yield the updates. Drains go first, because applying a plan can take a while.

        An update counts as received when the caller asks for the next one, so a failed update is repeated.
        """
        plan = reconciler.plan
        if (drained := plan.select(reconciler.draining)) != self.drained:
            yield Drain(drained)
            self.drained = drained
        if (held := reconciler.held(now)) != self.held:
            yield held
            self.held = held
        if plan != self.plan:
            yield plan
            self.plan = plan
