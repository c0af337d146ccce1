"""The services of an agent's own member: the tags that announce them, and how they go out and come back.

A tag that makes the member a server, such as ``svc.web`` or ``role``, has another name for as long as the
service wants no requests (`gossip.drain.protocol`): its value is kept, whatever happens to the command. Pure.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from gossip.drain.protocol import ALL, BALANCER, in_name, out_name
from gossip.errors import ConfigError
from gossip.host_port import MAX_PORT
from gossip.serf.tags import SERVICE, split_service_address

PORT = "port"


class Services(NamedTuple):
    """Some services of a member; `tags` are the names of their tags while they are in use."""

    tags: tuple[str, ...]
    payload: bytes
    """What a query to the balancers calls them."""

    def __str__(self) -> str:
        """Return their names for a person."""
        return ", ".join(tag.removeprefix(SERVICE) for tag in self.tags)

    def taken_out(self, tags: Mapping[str, str]) -> dict[str, str]:
        """Return the tags to set, among a member's `tags`, to take them out; their usual names go."""
        return {out_name(tag): tags[tag] for tag in self.tags if tag in tags}

    def brought_back(self, tags: Mapping[str, str]) -> dict[str, str]:
        """Return the tags to set to bring them back; the others go.

        One that is there already is newer: the command of a deploy has announced another place.
        """
        return {tag: tags.get(tag, tags[out_name(tag)]) for tag in self.tags if out_name(tag) in tags}

    def places(self, tags: Mapping[str, str], host: str) -> Iterator[tuple[str, int]]:
        """Yield where they accept connections, as far as their tags tell; `host` is the agent's address."""
        for tag in self.tags:
            name = tag if tag.startswith(SERVICE) else PORT
            for word in tags.get(name, tags.get(out_name(name), "")).split():
                where, port = split_service_address(word, host)
                if port.isascii() and port.isdigit() and 0 < int(port) <= MAX_PORT:
                    yield where or host, int(port)


def named(names: Sequence[str]) -> Services:
    """Return the services called `names`, or all, whether a member announces them already or not."""
    return Services(tuple(SERVICE + name for name in names), " ".join(names or (ALL,)).encode())


def choose(tags: Mapping[str, str], names: Sequence[str], role_tag: str) -> Services:
    """Return the services called `names`, or all that a member with `tags` has.

    Raises:
        ConfigError: there is none, or not that one.
    """
    present = {in_name(tag): value for tag, value in tags.items()}
    services = sorted(tag for tag in present if tag.startswith(SERVICE))
    if names:
        if missing := [name for name in names if SERVICE + name not in services]:
            known = ", ".join(tag.removeprefix(SERVICE) for tag in services) or "no services"
            raise ConfigError(f"this agent has no service {missing[0]!r}: it has {known}")
        return named(names)
    if present.get(role_tag, BALANCER) != BALANCER:
        return Services((*services, role_tag), ALL.encode())
    if not services:
        raise ConfigError(
            "this agent announces no service: give it '--service NAME=PORT', or the tags role and port"
        )
    # By name: a balancer without one of these backends does not wait for it.
    return named([tag.removeprefix(SERVICE) for tag in services])
