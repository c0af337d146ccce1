"""Direct sends: a member sends its own news straight to other members, ahead of gossip.

In a busy cluster, such as during a rollout, gossip waits for ticks of 200 ms (see `gossip.swim.fast_gossip`).
The author of a change therefore also sends it directly, which costs one datagram per recipient. The rule is:

1. A node sends only its own news. It never forwards a message directly, so peers cannot amplify traffic.
2. One message goes to at most `MAX_RECIPIENTS` live members, load balancers first.
3. Each datagram takes a token from a bucket. The last `MAX_RECIPIENTS` tokens are kept for load balancers.

User events, tag changes and leaves concern all members. A join goes only to the load balancers, because many
members often start together on busy machines. A query goes only to the load balancers that it selects,
because the responses of all members would arrive in one burst.

The datagrams hold Serf's ordinary messages, and are not acknowledged. Each message is also gossiped, which
reaches the members that a direct send skips or loses.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossip.serf.members import MemberStatus
from gossip.serf.tags import BALANCER_ROLE, DRAIN_VERSION, ROLE
from gossip.swim.config import MAX_RECIPIENTS

if TYPE_CHECKING:
    from collections.abc import Iterable

    from gossip.serf.members import SerfMember
    from gossip.serf.queries import QueryRequest
    from gossip.serf.roster import Roster
    from gossip.swim.member_table import MemberTable


class DirectSends:
    """Chooses the recipients of this node's own news, and charges the token bucket for them.

    The bucket refills with `rate` tokens per second, and holds the tokens of one second.
    """

    __slots__ = ("_rate", "_roster", "_table", "_tokens", "_tokens_at")

    def __init__(self, rate: int, table: MemberTable, roster: Roster, now: float) -> None:
        self._rate = rate
        self._table = table
        self._roster = roster
        self._tokens = float(rate)
        self._tokens_at = now

    def take_members(self, now: float) -> list[str]:
        """Return the recipients of news that concerns all members."""
        balancers = self.take_balancers(now)
        peers = (peer.name for peer in self._table.live_peers(MAX_RECIPIENTS))
        others = [name for name in peers if name not in balancers][: MAX_RECIPIENTS - len(balancers)]
        return balancers + self._take(others, now, reserve=MAX_RECIPIENTS)

    def take_balancers(self, now: float) -> list[str]:
        """Return the recipients of news that is urgent only for the load balancers."""
        return self._take(self._balancers_among(self._roster.members.values()), now)

    def take_query_recipients(self, request: QueryRequest, now: float) -> list[str]:
        """Return the load balancers that `request` selects, by their names or by their tag."""
        if request.nodes:
            named = filter(None, map(self._roster.members.get, request.nodes))
            return self._take(self._balancers_among(named), now)
        return self.take_balancers(now) if DRAIN_VERSION in request.tags else []

    def _take(self, names: list[str], now: float, reserve: int = 0) -> list[str]:
        """Take a token for each of `names` until only `reserve` are left; return the names that got one."""
        self._tokens = min(self._tokens + (now - self._tokens_at) * self._rate, float(self._rate))
        self._tokens_at = now
        granted = names[: max(int(self._tokens) - reserve, 0)]
        self._tokens -= len(granted)
        return granted

    def _balancers_among(self, members: Iterable[SerfMember]) -> list[str]:
        return [
            member.name
            for member in members
            if (DRAIN_VERSION in member.tags or member.tags.get(ROLE) == BALANCER_ROLE)
            and member.status in (MemberStatus.ALIVE, MemberStatus.LEAVING)
            and member.name != self._table.me.name
        ][:MAX_RECIPIENTS]
