"""The owner of an agent's tags. It merges the agent's own tags, those of its containers, and the holds.

The agent saves its holds (`gossip.drain.holds`), and notices when a deploy's process dies. A deploy keeps an
IPC subscription to `owner_event` for as long as it runs. A hold without that subscription is abandoned: it
ends if the deploy's command had not started, and fails otherwise.
"""

import logging
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from pathlib import Path

import trio

from gossip.agent.node.driver import Driver
from gossip.agent.state.holds_file import save_tags
from gossip.drain.hold_watch import WATCH_INTERVAL, HoldWatch
from gossip.drain.holds import REJECTION_ID, Hold, holds_in, owner_event, with_abandoned, with_holds
from gossip.drain.protocol import in_name, out_name
from gossip.drain.releases import lasting_tags
from gossip.errors import LocalProtocolError, os_reason

FindTags = Callable[[Mapping[str, str], Collection[str]], Mapping[str, str]]
"""Takes the agent's own tags and the names of the drained tags, and returns the container tags to advertise.

The result has the tags that fit into the remaining space, and always the drained ones.
"""

log = logging.getLogger("gossip.agent")


class Tags:
    """Sets the tags of the node that `driver` runs. Holds are saved in `holds_path`, unless that is None."""

    def __init__(self, driver: Driver, find: FindTags, holds_path: Path | None) -> None:
        self.holds = HoldKeeper(driver, self.replace, holds_path)
        self.of_containers: Mapping[str, str] = {}  # under their undrained (``svc.``) names
        self._driver = driver
        self._find = find

    @property
    def own(self) -> dict[str, str]:
        """The tags set by an operator or a program, without the tags of containers."""
        return self.without_containers(self._driver.node.tags)

    def without_containers(self, tags: Mapping[str, str]) -> dict[str, str]:
        """Return `tags` without the tags of container services, drained or not."""
        return {name: value for name, value in tags.items() if self.of_containers.get(in_name(name)) != value}

    def drained_containers(self, tags: Mapping[str, str]) -> frozenset[str]:
        """Return the names in `of_containers` whose services are drained in `tags`."""
        return frozenset(tag for tag, value in self.of_containers.items() if tags.get(out_name(tag)) == value)

    def replace(self, tags: Mapping[str, str]) -> int:
        """Advertise `tags` and the present tags of the containers, and return the broadcast's token.

        A container service that is drained in `tags` stays drained, and lists the containers that it has now,
        if any. A service under a hold is drained too.

        Raises:
            LocalProtocolError: the tags are too long, or the agent is leaving.
        """
        holds = holds_in(tags)
        held = with_holds(tags, holds)
        own = self.without_containers(held)
        drained = self.drained_containers(held)
        found = self._find(own, drained)
        container_tags = {out_name(tag) if tag in drained else tag: value for tag, value in found.items()}
        announced = with_holds({**own, **container_tags}, holds)
        token = self._driver.apply(lambda node, now: node.set_tags(announced, now))
        self.of_containers = found
        self.holds.note()
        return token

    def reload(self, configured: Mapping[str, str]) -> None:
        """Replace the own tags with the `configured` ones. Drains and the `lasting_tags` stay.

        Raises:
            LocalProtocolError: the tags are too long, or the agent is leaving.
        """
        present, own = self._driver.node.tags, self.own
        tags = {out_name(tag) if out_name(tag) in present else tag: text for tag, text in configured.items()}
        tags |= lasting_tags(present)
        if tags != own:  # they may also have changed over RPC
            self.replace({name: text for name, text in present.items() if name not in own} | tags)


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
        self._tags = lasting_tags(driver.node.tags)
        self._changed = trio.Event()

    def note(self) -> None:
        """Save the agent's `lasting_tags`, if they have changed."""
        if (tags := lasting_tags(self._driver.node.tags)) == self._tags:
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
