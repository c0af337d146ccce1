"""The agent's part in holds (`gossip.drain.holds`): it saves them, and notices when a deploy's process dies.

A deploy keeps an IPC subscription to `owner_event` for as long as it runs. A hold without that subscription
is abandoned: it ends if the deploy's command had not started, and fails otherwise.
"""

import logging
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Protocol

import trio

from gossip.agent.node.driver import Driver
from gossip.agent.state.holds_file import write_holds
from gossip.drain.holds import Hold, holds_in, owner_event, with_holds
from gossip.errors import LocalProtocolError, os_reason

RESTART_GRACE = 10.0
"""Seconds after the agent's start in which a running deploy must reconnect."""
WATCH_INTERVAL = 0.25

log = logging.getLogger("gossip.agent")


class HoldingAgent(Protocol):
    """The parts of `gossip.agent.agent.Agent` that this module uses."""

    driver: Driver

    def set_tags(self, tags: Mapping[str, str]) -> int:
        """Replace the agent's tags."""


class HoldKeeper:
    """Keeps the holds in the tags of one agent. They are saved in `path`, unless that is None."""

    def __init__(self, tags: Mapping[str, str], path: Path | None) -> None:
        self.subscriptions: Counter[str] = Counter()  # IPC subscriptions, by the name of their user event
        self._path = path
        self._holds = holds_in(tags)
        self._restored = {hold.id for hold in self._holds}
        self._changed = trio.Event()

    def note(self, agent: HoldingAgent) -> None:
        """Save the holds in the agent's tags, if they have changed."""
        if (holds := holds_in(agent.driver.node.tags)) == self._holds:
            return
        self._holds = holds
        self._changed.set()
        try:
            if self._path is not None:
                write_holds(self._path, holds)
        except OSError as error:
            extra = {"file": self._path, "reason": os_reason(error)}
            log.warning("cannot save the holds: a restart of the agent would end a drain", extra=extra)

    async def run(self, agent: HoldingAgent) -> None:
        """End or fail abandoned holds, until cancelled."""
        grace_ends = trio.current_time() + RESTART_GRACE
        while True:
            while any(hold.is_in_progress for hold in self._holds):
                await trio.sleep(WATCH_INTERVAL)
                owned = {hold.id for hold in self._holds if self.subscriptions[owner_event(hold.id)]}
                self._restored -= owned if trio.current_time() < grace_ends else self._restored.copy()
                for hold in self._holds:
                    if hold.is_in_progress and hold.id not in owned | self._restored:
                        self._abandon(agent, hold)
            self._changed = trio.Event()
            await self._changed.wait()

    def _abandon(self, agent: HoldingAgent, hold: Hold) -> None:
        remains = hold.abandoned()
        others = [each for each in self._holds if each.id != hold.id]
        with suppress(LocalProtocolError):  # the agent is leaving, and its successor will do this
            agent.set_tags(with_holds(agent.driver.node.tags, [*others, remains] if remains else others))
            advice = f"check the services, then run '{remains.end_command}'" if remains else "nothing"
            extra = {"id": hold.id, "services": hold.services, "phase": hold.phase.value, "do": advice}
            log.warning("the process of a deploy has died", extra=extra)
