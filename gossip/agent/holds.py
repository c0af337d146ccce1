"""The agent's part in holds (`gossip.drain.holds`): it saves them, and notices when a deploy's process dies.

A deploy keeps an IPC subscription to `owner_event` for as long as it runs. A hold without that subscription
is abandoned: it ends if the deploy's command had not started, and fails otherwise.
"""

import logging
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

import trio

from gossip.agent.node.driver import Driver
from gossip.agent.state.holds_file import save_tags
from gossip.drain.hold_watch import WATCH_INTERVAL, HoldWatch
from gossip.drain.holds import REJECTION_ID, Hold, holds_in, owner_event, with_abandoned
from gossip.drain.releases import deploy_tags
from gossip.errors import LocalProtocolError, os_reason

log = logging.getLogger("gossip.agent")


class HoldKeeper:
    """Keeps the holds in the tags of one agent. They are saved in `path`, unless that is None."""

    def __init__(
        self, driver: Driver, set_tags: Callable[[Mapping[str, str]], int], path: Path | None
    ) -> None:
        self.subscriptions: Counter[str] = Counter()  # IPC subscriptions, by the name of their user event
        self._driver = driver
        self._set_tags = set_tags
        self._path = path
        self._restored = holds_in(driver.node.tags)
        self._tags = deploy_tags(driver.node.tags)
        self._changed = trio.Event()

    def note(self) -> None:
        """Save the holds and releases in the agent's tags, if they have changed."""
        if (tags := deploy_tags(self._driver.node.tags)) == self._tags:
            return
        for hold in set(holds_in(tags)) - set(holds_in(self._tags)):
            if hold.id == REJECTION_ID:
                fields = {"services": hold.services, "reason": hold.reason}
                log.warning("release rejected: draining unless no other server is healthy", extra=fields)
        self._tags = tags
        self._changed.set()
        try:
            if self._path is not None:
                save_tags(self._path, tags)
        except OSError as error:
            extra = {"file": self._path, "reason": os_reason(error)}
            log.warning("cannot save the holds: a restart of the agent would end a drain", extra=extra)

    async def run(self, _agent: object) -> None:
        """End or fail abandoned holds, until cancelled."""
        watch = HoldWatch(self._restored, trio.current_time())
        while True:
            while any(hold.is_in_progress for hold in holds_in(self._tags)):
                await trio.sleep(WATCH_INTERVAL)
                holds = holds_in(self._tags)
                connected = {hold.id for hold in holds if self.subscriptions[owner_event(hold.id)]}
                for hold in watch.abandoned(holds, connected, trio.current_time()):
                    self._abandon(hold)
            self._changed = trio.Event()
            await self._changed.wait()

    def _abandon(self, hold: Hold) -> None:
        remains = hold.abandoned()
        with suppress(LocalProtocolError):  # the agent is leaving, and its successor will do this
            self._set_tags(with_abandoned(self._driver.node.tags, hold))
            advice = f"check the services, then run '{remains.end_command}'" if remains else "nothing"
            extra = {"id": hold.id, "services": hold.services, "phase": hold.phase.value, "do": advice}
            log.warning("the process of a deploy has died", extra=extra)
