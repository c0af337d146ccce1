"""Keeps a new container out of rotation from its first announcement, until ``gossip admit`` has checked it.

deploy/compose/update appends `UNCHECKED_SUFFIX` to the container's name before its first start. Docker cannot
copy a file into a read-only container, and a variable or label would make Compose replace the container.

An agent inside the container gets the name from Docker's DNS server. An agent with ``--docker`` gets the name
from the Docker API.

If Docker is in Swarm mode, its DNS server keeps a container's first name on the address forever. Every later
container at that address would start drained. There, the script appends `PENDING_SUFFIX` instead, which an
agent inside the container ignores.
"""

from collections.abc import Iterable, Mapping
from time import time

from gossip.agent.config.image_defaults import IS_IN_IMAGE
from gossip.agent.docker_dns import own_name
from gossip.drain.holds import UNCHECKED_ID, Hold, Kind, Phase, Target, holds_in, with_holds
from gossip.drain.name_suffixes import UNCHECKED_SUFFIX
from gossip.drain.protocol import ROLE
from gossip.drain.targets import all_targets


def with_own_container(tags: Mapping[str, str]) -> Mapping[str, str]:
    """Return `tags` with a hold if this agent's own container is unchecked. This function blocks."""
    targets = all_targets(tags, ROLE)
    if not targets or not IS_IN_IMAGE:
        return tags
    _, name = own_name()
    return with_unchecked(tags, targets) if f"{UNCHECKED_SUFFIX}." in name else tags


def unchecked_targets(tags: Mapping[str, str]) -> set[Target]:
    """Return the services and instances in a member's `tags` that wait for ``gossip admit``."""
    return {target for hold in holds_in(tags) if hold.id == UNCHECKED_ID for target in hold.targets}


def with_unchecked(tags: Mapping[str, str], targets: Iterable[Target]) -> Mapping[str, str]:
    """Return `tags` in which exactly `targets` wait for ``gossip admit``."""
    wanted = set(targets)
    if wanted == unchecked_targets(tags):
        return tags
    holds = [hold for hold in holds_in(tags) if hold.id != UNCHECKED_ID]
    if wanted:
        holds.append(Hold(UNCHECKED_ID, Kind.DRAIN, Phase.RUNNING, int(time() * 1000), tuple(sorted(wanted))))
    return with_holds(tags, holds)
