"""Tries the seeds often for a short time after the last load balancer has gone.

A replaced load balancer may know no member, and serves nothing until a member contacts it. The backoff of
`gossip.serf.rejoin` would add several seconds to that outage.

The search begins with the suspicion, because a killed container is replaced sooner than it is declared dead.
The members take turns at random, so the total rate of attempts does not grow with the cluster.
"""

from collections.abc import Container
from math import inf

from msgspec import Struct

from gossip.serf.join import Join
from gossip.serf.roster import GONE, Roster
from gossip.swim.context import Runtime
from gossip.swim.timers import Timer


class SearchDue(Timer, frozen=True, gc=False):
    """Timer for the next round of the search. It is set only while a search lasts."""


SEARCH = SearchDue()

SEARCH_PERIOD = 60.0
"""Seconds for which a search lasts. The old load balancer may first have to finish its requests."""
ROUND_INTERVAL = 0.4
"""Seconds between two rounds of one member."""
SEARCHERS = 3
"""Average number of members that contact the seeds in one round, regardless of the cluster size."""


class BalancerSearch(Struct, eq=False):
    """Runs the searches of one node."""

    _roster: Roster
    _join: Join
    _runtime: Runtime
    _ends_at: float = -inf

    def member_missed(self, name: str, now: float) -> None:
        """Begin a search if the member `name`, which is suspected or gone, is a load balancer."""
        member = self._roster.members.get(name)
        if member is None or not member.is_balancer:
            return
        self._ends_at = now + SEARCH_PERIOD
        if SEARCH not in self._runtime.deadlines:
            # All members get the news together. The random phase spreads their attempts over the interval.
            self._runtime.deadlines.set(SEARCH, now + self._runtime.rng.random() * ROUND_INTERVAL)

    def round(self, suspects: Container[str], now: float) -> None:
        """Contact the seeds if it is this node's turn, and schedule the next round if one is needed."""
        if self._join.is_over or now >= self._ends_at:
            return
        has_turn = self._runtime.rng.random() * self._roster.count_alive() < SEARCHERS
        if has_turn:  # the other members need not read their whole roster
            if self._has_balancer(suspects):
                return
            self._join.search_through_seeds()
        self._runtime.deadlines.set(SEARCH, now + ROUND_INTERVAL)

    def _has_balancer(self, suspects: Container[str]) -> bool:
        live = (member for member in self._roster.notable.values() if member.status not in GONE)
        return any(member.is_balancer and member.name not in suspects for member in live)
