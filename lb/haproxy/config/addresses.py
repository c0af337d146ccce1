"""Server addresses, grouped by backend so that a comparison can skip the backends that agree. No I/O."""

from collections.abc import Iterable, Mapping
from functools import cached_property

from lb.haproxy.config.parser import ServerAddress, ServerName


class AddressGroup:
    """The addresses of some servers, usually those of one backend. A group is never modified."""

    def __init__(self, servers: Iterable[ServerAddress]) -> None:
        self.by_name: Mapping[ServerName, ServerAddress] = {server.name: server for server in servers}

    @cached_property
    def listing(self) -> str:
        """A text that is the same for two groups only if their servers are. It is quick to compare."""
        return "\n".join(sorted(f"{n.backend} {n.server} {s.host} {s.port}" for n, s in self.by_name.items()))


class Addresses(dict[ServerName, ServerAddress]):
    """The address of each server in `groups`. Do not modify it."""

    def __init__(self, groups: Iterable[AddressGroup]) -> None:
        super().__init__()
        self._groups = tuple(groups)
        for group in self._groups:
            self.update(group.by_name)

    def differing(self, other: "Addresses") -> set[ServerName]:
        """Return the servers that have another address in `other`, or that only one of the two has."""
        ours, theirs = ({group.listing: group for group in each._groups} for each in (self, other))
        first = Addresses(group for listing, group in ours.items() if listing not in theirs)
        second = Addresses(group for listing, group in theirs.items() if listing not in ours)
        return {name for name, _ in first.items() ^ second.items() if self.get(name) != other.get(name)}
