"""Notices when the process of a deploy has died. The agent and the simulator both run this. No I/O."""

from collections.abc import Container, Iterable

from gossip.drain.holds import Hold

RESTART_GRACE = 10.0
"""Seconds after the agent's start in which a running deploy must reconnect."""
WATCH_INTERVAL = 0.25
"""Seconds between two calls of `HoldWatch.abandoned`, while a deploy is in progress."""


class HoldWatch:
    """Watches the holds of an agent that has started at `now`, with the `restored` holds."""

    def __init__(self, restored: Iterable[Hold], now: float) -> None:
        self._awaited = {hold.id for hold in restored}  # their deploys have not reconnected yet
        self._grace_ends = now + RESTART_GRACE

    def abandoned(self, holds: Iterable[Hold], connected: Container[str], now: float) -> list[Hold]:
        """Return the `holds` whose deploys have died. `connected` has the IDs of the connected deploys."""
        if now >= self._grace_ends:
            self._awaited.clear()
        self._awaited = {each for each in self._awaited if each not in connected}
        unowned = (hold for hold in holds if hold.is_in_progress and hold.id not in connected)
        return [hold for hold in unowned if hold.id not in self._awaited]
