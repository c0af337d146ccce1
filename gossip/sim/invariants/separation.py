"""The invariant that unrelated clusters stay apart, unless a configured seed leads from one to the other."""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossip.serf.effects import MemberJoined, UserEventReceived
from gossip.sim.errors import InvariantViolationError
from gossip.sim.observer import Observer

if TYPE_CHECKING:
    from collections.abc import Sequence

    from gossip.serf.effects import Effect
    from gossip.sim.host import Host

SEPARATION = "unrelated clusters stay apart"


def site_of(name: str) -> str:
    """Return the site of the member or user event `name`, which has the form ``site-number``."""
    return name.partition("-")[0]


class Separation(Observer):
    """Fails as soon as a node learns a member or a user event of another site."""

    def told(self, host: Host, effects: Sequence[Effect], now: float) -> None:
        """Check the members and user events that the node on `host` reports."""
        names = [effect.member.name for effect in effects if isinstance(effect, MemberJoined)]
        names += [effect.event.name for effect in effects if isinstance(effect, UserEventReceived)]
        for name in names:
            if site_of(name) != site_of(host.name):
                raise InvariantViolationError(SEPARATION, f"{host.name} has learned of {name}", now)
