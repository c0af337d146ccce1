"""Tracks which servers could answer a request, and from when. `lb.sim.availability` judges the requests.

A server *could answer* if all of these are true:

- It has been accepting connections for at least `ARRIVAL_TIME`.
- It is still running, and HAProxy can reach it.
- The load balancer knows about it: its member is alive, or it is configured, or it is the backend's last
  server. Being drained does not matter, unless gossip-lb is not running, because nothing can end a drain
  then.
- With ``wait_for_server``: its member is not leaving. Without an agent, it has also passed its health check.

After a crash, the servers that were out of rotation get `FAILOVER_TIME` to take over. A graceful leave gets
no such allowance, because it must wait for a successor. What the load balancer has told the agent is ignored.
"""

from collections.abc import Callable, Mapping
from enum import Enum
from math import inf

from msgspec import Struct

from lb.sim.promised_limits import LEAVE_TIMEOUT, SUCCESSOR_TIMEOUT
from lb.sim.servers import Departure, ServerProcess, SocketAddress

Found = Mapping[SocketAddress, tuple[ServerProcess, "Expectation"]]

NEVER = inf
ARRIVAL_TIME = 2.0
FAILOVER_TIME = 4.0


class Expectation(Enum):
    """How the load balancer is expected to treat a server that accepts connections."""

    WANTED = "its member is alive and advertises it, and it is not drained"
    UNWANTED = "it is not wanted in rotation, but the load balancer knows about it"
    UNKNOWN = "the load balancer cannot know about it"


class AvailableServer(Struct):
    """A server that accepts connections."""

    process: ServerProcess
    ready_at: float  # from when it could answer requests, which may be in the future or `NEVER`
    expectation: Expectation
    wanted_since: float = NEVER

    def is_wanted_and_ready(self, at: float) -> bool:
        """Return whether the server should be in rotation at that time, even if it is not the last server."""
        return self.expectation is Expectation.WANTED and self.ready_at <= at

    def expect(self, expectation: Expectation, now: float) -> None:
        """Record how the load balancer should treat the server from now on."""
        self.expectation = expectation
        self.wanted_since = min(self.wanted_since, now) if expectation is Expectation.WANTED else NEVER

    def delay(self, expectation: Expectation, now: float) -> None:
        """Postpone `ready_at` when the load balancer loses track of the server or finds it again."""
        if self.expectation is Expectation.UNKNOWN and expectation is not Expectation.UNKNOWN:
            earliest = now if self.ready_at == NEVER else self.ready_at
            self.ready_at = max(earliest, now + ARRIVAL_TIME)  # it had no traffic while it was not configured
        elif expectation is Expectation.UNKNOWN and self.ready_at > now:
            self.ready_at = NEVER  # it never was in rotation, and no load balancer can add it now


class AvailableServers:
    """The servers of one backend that one load balancer could use. Only `update` changes them."""

    def __init__(self, balancer: str, find: Callable[[], Found]) -> None:
        """`find` returns the servers of the backend that currently accept connections."""
        self._balancer = balancer
        self._find = find
        self.servers: dict[SocketAddress, AvailableServer] = {}
        self._steady: Found | None = None  # while `find` returns this, an update changes nothing
        self.has_begun = False  # whether the backend has ever had a server
        self.failover_ends = -inf
        self._lost: dict[SocketAddress, ServerProcess] = {}  # the latest one at each address

    def update(self, now: float) -> None:
        """Record which servers have appeared and disappeared. Call this several times a second."""
        found = self._find()
        if found == self._steady:
            return
        self.has_begun |= bool(found)
        before, self.servers = self.servers, self._track(found, now)
        for address, server in before.items():
            if address not in self.servers:
                self._lost[address] = server.process
                self._excuse_old_addresses(server.process.owner)
                self._note_loss(address, server.process, found, now)
        for address, server in self.servers.items():  # last, because the steps above need the old values
            _, expectation = found[address]
            server.expect(expectation, now)
        has_unknown = any(each.expectation is Expectation.UNKNOWN for each in self.servers.values())
        self._steady = None if has_unknown else dict(found)  # time alone can drop an UNKNOWN server

    def _track(self, found: Found, now: float) -> dict[SocketAddress, AvailableServer]:
        """Return those servers in `found` that the load balancer could use, with their `ready_at` updated."""
        is_served = any(
            each.is_wanted_and_ready(now) and found.get(address) == (each.process, Expectation.WANTED)
            for address, each in self.servers.items()
        )
        selected = {}
        for address, (process, expectation) in found.items():
            known = self.servers.get(address)
            if known is not None and known.process is process:
                known.delay(expectation, now)
                # The last server counts even if the load balancer cannot know about it.
                if expectation is not Expectation.UNKNOWN or not is_served:
                    selected[address] = known
            elif expectation is not Expectation.UNKNOWN:
                selected[address] = AvailableServer(process, now + ARRIVAL_TIME, expectation)
        return selected

    def _excuse_old_addresses(self, member: str) -> None:
        """Expect no return to an address from which the load balancer has followed `member` to a new one."""
        for server in self.servers.values():
            if server.process.owner == member and server.expectation is Expectation.UNKNOWN:
                server.ready_at = NEVER

    def _note_loss(self, address: SocketAddress, process: ServerProcess, found: Found, now: float) -> None:
        """Set the deadline by which the other servers must replace the unavailable `process`."""
        departure = self.graceful_departure(process)
        is_unreachable = process.is_running and address not in found
        if departure is None or is_unreachable or self._lacks_lasting_successor(departure):
            self._allow_failover(now)
        elif now >= self.failover_ends and not departure.has_waited(SUCCESSOR_TIMEOUT):
            self._make_successors_ready(departure, now)

    def _allow_failover(self, now: float) -> None:
        self.failover_ends = now + FAILOVER_TIME
        for server in self.servers.values():
            if not server.is_wanted_and_ready(now):
                server.ready_at = max(server.ready_at, self.failover_ends)

    def _make_successors_ready(self, departure: Departure, now: float) -> None:
        """End the `ARRIVAL_TIME` of the new servers for which the leave could have waited."""
        for server in self.servers.values():
            # A server that appeared before the drain ended is ready at most `ARRIVAL_TIME` after that end.
            if server.is_wanted_and_ready(departure.drained_at + ARRIVAL_TIME):
                server.ready_at = min(server.ready_at, now)

    def graceful_departure(self, process: ServerProcess) -> Departure | None:
        """Return the finished leave of `process`, unless a fault has kept this load balancer out of it."""
        departure = process.departure
        if departure is None or departure.drained_at == NEVER or self._balancer in departure.absent:
            return None
        if self._balancer in departure.disturbed and departure.has_waited(LEAVE_TIMEOUT):
            return None
        return departure

    def _lacks_lasting_successor(self, departure: Departure) -> bool:
        """Return whether no server remains, or all are leaving and one leave has stopped waiting."""
        departures = [each.process.departure for each in self.servers.values()]
        if None in departures:  # a server is not leaving
            return False
        if not departures:
            return True
        return any(each.has_waited(SUCCESSOR_TIMEOUT) for each in (departure, *departures) if each)

    def has_died(self, address: SocketAddress) -> bool:
        """Return whether the last server that was lost at `address` had no graceful leave."""
        return address in self._lost and self.graceful_departure(self._lost[address]) is None
