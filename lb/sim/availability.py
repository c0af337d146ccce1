"""The availability invariant: no request fails while a server that could answer it is up.

A server *could answer* if all of these are true:

- It has been accepting connections for at least `ARRIVAL_TIME`.
- It is still running, and HAProxy can reach it.
- The load balancer knows about it: its member is alive, or it is configured, or it is the backend's last
  server. Being drained does not matter, unless gossip-lb is not running, because nothing can end a drain
  then.
- With ``wait_for_server``: its member is not leaving. Without an agent, it has also passed its health check.

When a server dies without warning, the servers that were out of rotation get `FAILOVER_TIME` to take over. A
server that the load balancer has released as drained gets no such allowance. Another server must be serving
before the release, and no request may remain on the released server, unless HAProxy was reloaded externally a
moment earlier.
"""

from __future__ import annotations

from enum import Enum
from math import inf
from typing import TYPE_CHECKING

from gossip.drain.protocol import DRAINED, LAST
from lb.sim.haproxy import CUT_OFF, STOPPED

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from lb.sim.haproxy import SimulatedRequest
    from lb.sim.servers import ServerProcess, SocketAddress

AVAILABILITY = "no request fails while a server that could answer it is up"
ARRIVAL_TIME = 2.0
FAILOVER_TIME = 4.0


class Expectation(Enum):
    """How the load balancer is expected to treat a server that accepts connections."""

    WANTED = "its member is alive and advertises it, and it is not drained"
    UNWANTED = "it is not wanted in rotation, but the load balancer knows about it"
    UNKNOWN = "the load balancer cannot know about it"


class AvailableServer:
    """A server that could answer requests from the time `since`."""

    __slots__ = ("expectation", "process", "since")

    def __init__(self, process: ServerProcess, since: float, expectation: Expectation) -> None:
        self.process = process
        self.since = since
        self.expectation = expectation

    def serves(self, now: float) -> bool:
        """Return whether the server should be in rotation now, even if it is not the last server."""
        return self.expectation is Expectation.WANTED and self.since <= now

    def delay(self, expectation: Expectation, now: float) -> None:
        """Postpone `since` when the load balancer loses track of the server or finds it again."""
        if self.expectation is Expectation.UNKNOWN and expectation is not Expectation.UNKNOWN:
            earliest = self.since if self.since < inf else now
            self.since = max(earliest, now + ARRIVAL_TIME)  # it had no traffic while it was not configured
        elif expectation is Expectation.UNKNOWN and self.since > now:
            self.since = inf  # it never was in rotation, and no load balancer can add it now


class AvailabilityCheck:
    """Checks the availability invariant for one backend of one load balancer."""

    def __init__(
        self, balancer: str, find: Callable[[], Mapping[SocketAddress, tuple[ServerProcess, Expectation]]]
    ) -> None:
        """`find` returns the servers of the backend that currently accept connections."""
        self._balancer = balancer
        self._find = find
        self._available: dict[SocketAddress, AvailableServer] = {}
        self.has_begun = False  # whether the backend has ever had a server
        self._died_at = -inf  # when a server last died without warning

    def update(self, now: float) -> None:
        """Record which servers have appeared and disappeared. Call this several times a second."""
        before, self._available = self._available, {}
        found = self._find()
        self.has_begun |= bool(found)
        is_served = any(
            each.serves(now) and found.get(address) == (each.process, Expectation.WANTED)
            for address, each in before.items()
        )
        for address, (process, expectation) in found.items():
            known = before.get(address)
            if known is not None and known.process is process:
                known.delay(expectation, now)
                # The last server counts even if the load balancer cannot know about it.
                if expectation is not Expectation.UNKNOWN or not is_served:
                    self._available[address] = known
            elif expectation is not Expectation.UNKNOWN:
                self._available[address] = AvailableServer(process, now + ARRIVAL_TIME, expectation)
        gone = [each for address, each in before.items() if address not in self._available]
        was_drained = any(each.process.released.get(self._balancer) == DRAINED for each in gone)
        answering = [process for process, _ in found.values()]
        has_died = any(
            self._balancer not in each.process.released
            or (each.process.is_running and each.process not in answering)
            for each in gone
        )
        has_died |= bool(gone) and self._is_survivor_unknown(gone)
        self._died_at = now if has_died else self._died_at
        for address, each in self._available.items():
            if has_died and not each.serves(now):
                each.since = max(each.since, now + FAILOVER_TIME)
            each.expectation = found[address][1]
            if (
                was_drained
                and now >= self._died_at + FAILOVER_TIME
                and each.expectation is Expectation.WANTED
            ):
                each.since = min(each.since, now)

    def _is_survivor_unknown(self, gone: Iterable[AvailableServer]) -> bool:
        """Return whether all servers have been leaving together, so that any of them might have survived.

        A leave times out even if the load balancer has responded that it needs the server.
        """
        was_needed = any(each.process.released.get(self._balancer) == LAST for each in gone)
        responses = (LAST, DRAINED) if was_needed else (LAST,)
        return all(e.process.released.get(self._balancer) in responses for e in self._available.values())

    def is_broken_by(self, request: SimulatedRequest, reason: str, now: float) -> bool:
        """Return whether `request`, which failed for `reason`, could have been answered."""
        self.update(now)
        if reason == STOPPED or (reason == CUT_OFF and not self._was_avoidable(request)):
            return False
        is_failover_over = request.since >= self._died_at + FAILOVER_TIME
        return any(
            each.since <= request.since and (is_failover_over or each.expectation is Expectation.WANTED)
            for each in self._available.values()
        )

    def _was_avoidable(self, request: SimulatedRequest) -> bool:
        """Return whether a request that ended with its server should not have been there."""
        process = request.process
        return (
            process is not None and process.released.get(self._balancer) == DRAINED and not request.is_stray
        )
