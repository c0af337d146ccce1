"""The tracked servers, indexed so that a decision looks only at the servers that it can affect.

Nearly all servers are *steady*: their members are alive, no hold covers them, and they are configured as
they are advertised. A steady server needs no decision, unless the inputs name it or another server wants its
address.
"""

from collections import Counter
from collections.abc import Collection, Hashable, Iterable, Iterator
from copy import copy
from typing import Generic, TypeVar

from lb.policy.inputs import PolicyInputs
from lb.policy.plan import Registration, ServerKey
from lb.policy.tracked_server import TrackedServer

Group = TypeVar("Group", bound=Hashable)


class _Groups(Generic[Group]):
    """Servers by group, each group in the order of insertion. An empty group takes no memory."""

    __slots__ = ("groups",)

    def __init__(self) -> None:
        self.groups: dict[Group, dict[ServerKey, TrackedServer]] = {}

    def add(self, group: Group, server: TrackedServer) -> None:
        self.groups.setdefault(group, {})[server.key] = server

    def remove(self, group: Group, server: TrackedServer) -> None:
        del self.groups[group][server.key]
        if not self.groups[group]:
            del self.groups[group]

    def get(self, group: Group) -> Collection[TrackedServer]:
        return self.groups[group].values() if group in self.groups else ()


class ServerIndex:
    """All tracked servers. Call `update` after each change of a server's status, registration, hold or line.

    Lists of servers are in the order in which the servers were added.
    """

    def __init__(self) -> None:
        self._servers: dict[ServerKey, TrackedServer] = {}
        self._added = 0
        self._positions: dict[TrackedServer, int] = {}
        self._by_member = _Groups[str]()
        self._by_backend = _Groups[str]()
        self._unsteady: set[TrackedServer] = set()
        self._lines: dict[TrackedServer, Registration] = {}  # as of each server's last `update`
        self._by_address = _Groups[tuple[str, int]]()  # the configured servers, by the address in their line
        self._sorted_lines: dict[str, list[Registration]] = {}  # of the backends whose lines are unchanged
        self.line_counts = Counter[str]()  # by backend

    def __len__(self) -> int:
        """Return the number of tracked servers."""
        return len(self._servers)

    def clone(self) -> "ServerIndex":
        """Return an index with a copy of each server."""
        clone = ServerIndex()
        for server in self._servers.values():
            clone.add(copy(server))
        return clone

    def get(self, key: ServerKey) -> TrackedServer | None:
        """Return the server `key`, if it is tracked."""
        return self._servers.get(key)

    def add(self, server: TrackedServer) -> None:
        """Track `server`, in place of any other server with the same key."""
        if (other := self._servers.get(server.key)) is not None:
            self.remove(other)
        self._servers[server.key] = server
        self._positions[server] = self._added = self._added + 1
        self._by_member.add(server.member, server)
        self._by_backend.add(server.backend, server)
        self.update(server)

    def remove(self, server: TrackedServer) -> None:
        """Stop tracking `server`."""
        self._index_line(server, None)
        self._unsteady.discard(server)
        self._by_member.remove(server.member, server)
        self._by_backend.remove(server.backend, server)
        del self._servers[server.key], self._positions[server]

    def update(self, server: TrackedServer) -> None:
        """Bring the indexes up to date with `server`."""
        self._index_line(server, server.line)
        if server.is_steady:
            self._unsteady.discard(server)
        else:
            self._unsteady.add(server)

    def of_member(self, member: str) -> Collection[TrackedServer]:
        """Return the servers of `member`."""
        return self._by_member.get(member)

    def of_backend(self, backend: str) -> Collection[TrackedServer]:
        """Return the servers of `backend`."""
        return self._by_backend.get(backend)

    @property
    def unsteady(self) -> Collection[TrackedServer]:
        """The servers that are not steady, in no particular order."""
        return self._unsteady

    def in_question(self, inputs: PolicyInputs) -> set[TrackedServer]:
        """Return the servers that are not steady, have a reported cause, or whose members are suspect."""
        servers = set(self._unsteady)
        for subject in (*inputs.suspects, *inputs.reported.subjects()):
            if isinstance(subject, str):
                servers.update(self.of_member(subject))
            elif (server := self.get(subject)) is not None:
                servers.add(server)
        return servers

    def affected(self, inputs: PolicyInputs) -> list[TrackedServer]:
        """Return the servers `in_question`, and all servers that are configured at one of their addresses."""
        servers = self.in_question(inputs)
        addresses = {(r.host, r.port) for server in servers for r in (server.line, server.registration) if r}
        return sorted(servers.union(*map(self._by_address.get, addresses)), key=self._positions.__getitem__)

    def lines(self) -> Iterator[Iterable[Registration]]:
        """Yield the sorted lines of each backend, in the order of the backends' names."""
        for backend in sorted(self._by_backend.groups):
            if backend not in self._sorted_lines:
                self._sorted_lines[backend] = sorted(s.line for s in self.of_backend(backend) if s.line)
            yield self._sorted_lines[backend]

    def _index_line(self, server: TrackedServer, line: Registration | None) -> None:
        old = self._lines.get(server)
        if line == old:
            return
        self._sorted_lines.pop(server.backend, None)
        if old is not None:
            del self._lines[server]
            self._by_address.remove(old.address, server)
            self.line_counts[old.backend] -= 1
        if line is not None:
            self._lines[server] = line
            self._by_address.add(line.address, server)
            self.line_counts[line.backend] += 1
