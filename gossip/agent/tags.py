"""The owner of an agent's tags. It merges the agent's own tags, those of its containers, and the holds."""

from collections.abc import Callable, Collection, Mapping
from pathlib import Path

from gossip.agent.holds import HoldKeeper
from gossip.agent.node.driver import Driver
from gossip.drain.holds import holds_in, with_holds
from gossip.drain.protocol import in_name, out_name
from gossip.drain.releases import deploy_tags

FindTags = Callable[[Mapping[str, str], Collection[str]], Mapping[str, str]]
"""Takes the agent's own tags and the names of the drained tags, and returns the container tags to advertise.

The result has the tags that fit into the remaining space, and always the drained ones.
"""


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
        """Replace the own tags with the `configured` ones. Drains, holds and releases stay.

        Raises:
            LocalProtocolError: the tags are too long, or the agent is leaving.
        """
        present, own = self._driver.node.tags, self.own
        tags = {out_name(tag) if out_name(tag) in present else tag: text for tag, text in configured.items()}
        tags |= deploy_tags(present)
        if tags != own:  # they may also have changed over RPC
            self.replace({name: text for name, text in present.items() if name not in own} | tags)
