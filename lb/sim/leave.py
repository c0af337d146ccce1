"""One graceful leave in a simulated site."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from gossip.sim.host import Host


class Leave:
    """One graceful leave with its drain, as in `gossip.agent.leave_drain`."""

    def __init__(self, host: Host, owing: set[str]) -> None:
        self.host = host
        self.life = host.life
        self.owing = owing  # balancers that have not answered
        self.is_announced = False

    @property
    def is_over(self) -> bool:
        """Whether the leave broadcast may follow."""
        return self.is_announced and not self.owing
