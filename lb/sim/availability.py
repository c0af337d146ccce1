"""The promise, as a rule: no request fails while a server that could answer it is up.

A server could answer from `ARRIVAL` after it began to, as long as it runs, HAProxy reaches it and the
balancer knows of it: its member is alive, or it is in the file or the last one, whoever wants it out. Where a
server dies without a word, those that were not in service have `REACTION` to take over. One that the balancer
lets go as drained is no such surprise: another one has to serve before, and no request may be left there,
unless somebody else reloaded HAProxy a moment ago.
"""

from __future__ import annotations

from enum import Enum
from math import inf
from typing import TYPE_CHECKING

from gossip.drain.protocol import DRAINED, LAST
from lb.sim.haproxy import CUT_OFF, STOPPED

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from lb.sim.haproxy import Request
    from lb.sim.web import Place, Web

AVAILABILITY = "no request fails while a server that could answer it is up"
ARRIVAL = 2.0
REACTION = 4.0


class Expectation(Enum):
    """What the balancer should make of a server that answers."""

    WANTED = "its member is alive, and nobody wants it out"
    UNWANTED = "in the file all the same"
    UNKNOWN = "neither"


class Able:
    """A server that could answer, from a time on."""

    __slots__ = ("since", "standing", "web")

    def __init__(self, web: Web, since: float, standing: Expectation) -> None:
        self.web = web
        self.since = since
        self.standing = standing

    def serves(self, now: float) -> bool:
        """Return whether it should have requests now, also as one of many."""
        return self.standing is Expectation.WANTED and self.since <= now

    def delay(self, standing: Expectation, now: float) -> None:
        """Put off when it could answer, if the balancer loses sight of it or finds it again."""
        if self.standing is Expectation.UNKNOWN and standing is not Expectation.UNKNOWN:
            waits_for = self.since if self.since < inf else now
            self.since = max(waits_for, now + ARRIVAL)  # out of the file it served nobody
        elif standing is Expectation.UNKNOWN and self.since > now:
            self.since = inf  # never in service, and nobody is there who could bring it in


class AvailabilityCheck:
    """The servers of one backend, as the host of one HAProxy could know them."""

    def __init__(self, balancer: str, find: Callable[[], Mapping[Place, tuple[Web, Expectation]]]) -> None:
        """`find` returns the servers that answer now."""
        self._balancer = balancer
        self._find = find
        self._able: dict[Place, Able] = {}
        self.has_begun = False  # whether there ever was a server
        self._died_at = -inf  # when a server last went without a word

    def look(self, now: float) -> None:
        """Note who came and went; call it at least some times a second."""
        before, self._able = self._able, {}
        found = self._find()
        self.has_begun |= bool(found)
        is_served = any(
            each.serves(now) and found.get(place) == (each.web, Expectation.WANTED)
            for place, each in before.items()
        )
        for place, (web, standing) in found.items():
            known = before.get(place)
            if known is not None and known.web is web:
                known.delay(standing, now)
                if standing is not Expectation.UNKNOWN or not is_served:  # the last one counts, whoever it is
                    self._able[place] = known
            elif standing is not Expectation.UNKNOWN:
                self._able[place] = Able(web, now + ARRIVAL, standing)
        gone = [each for place, each in before.items() if place not in self._able]
        was_drained = any(each.web.released.get(self._balancer) == DRAINED for each in gone)
        answering = [web for web, _ in found.values()]
        has_died = any(
            self._balancer not in each.web.released or (each.web.is_running and each.web not in answering)
            for each in gone
        )
        # If the leaves of all servers ran out of time together, the balancer cannot know which one survives.
        has_died |= bool(gone) and all(
            e.web.released.get(self._balancer) == LAST for e in self._able.values()
        )
        self._died_at = now if has_died else self._died_at
        for place, each in self._able.items():
            if has_died and not each.serves(now):
                each.since = max(each.since, now + REACTION)
            each.standing = found[place][1]
            if was_drained and now >= self._died_at + REACTION and each.standing is Expectation.WANTED:
                each.since = min(each.since, now)

    def is_broken_by(self, request: Request, reason: str, now: float) -> bool:
        """Return whether `request`, which failed for `reason`, could have been answered."""
        self.look(now)
        if reason == STOPPED or (reason == CUT_OFF and not self._was_avoidable(request)):
            return False
        is_calm = request.since >= self._died_at + REACTION
        return any(
            each.since <= request.since and (is_calm or each.standing is Expectation.WANTED)
            for each in self._able.values()
        )

    def _was_avoidable(self, request: Request) -> bool:
        """Return whether a request that ended with its server should not have been there."""
        web = request.web
        return web is not None and web.released.get(self._balancer) == DRAINED and not request.is_stray
