"""Connects `lb.drain.open_queries` to an agent and a load balancer: receives queries, polls, and responds."""

import logging
from collections.abc import Callable
from contextlib import suppress

import trio

from gossip.agent.agent import Agent
from gossip.drain.protocol import DRAINED, NOT_MINE
from gossip.errors import LocalProtocolError, RemoteProtocolError
from gossip.serf.members import SerfMember
from gossip.serf.queries import IncomingQuery
from gossip.settings.duration import Seconds
from gossip.wire.address import unpack_address
from lb.balancer import DrainingBalancer
from lb.drain.leave_progress import LeaveProgress
from lb.drain.open_queries import MARGIN, QUERY_NAMES, SLOW_INTERVAL, DrainQueries, PendingResponse
from lb.policy.reconciler import Reconciler

MIN_POLL_TIME = 0.5
"""Seconds that a poll may take even if a query is due earlier."""

log = logging.getLogger("lb")


class DrainResponder:
    """Answers the queries that reach `agent`. `blocker` returns why no changes are applied, or ""."""

    def __init__(
        self,
        agent: Agent,
        decisions: Reconciler,
        balancer: DrainingBalancer,
        blocker: Callable[[], str] = str,
    ) -> None:
        self._agent = agent
        self._balancer = balancer
        self._blocker = blocker
        self._queries = DrainQueries(decisions, trio.current_time())
        self._has_queries = trio.Event()
        self._logged_until: dict[str, float] = {}  # each leave is logged once, although it asks repeatedly

    async def run(self) -> None:
        """Answer until cancelled."""
        self._agent.queries.respondents.append(self._receive)
        try:
            while True:
                while not self._queries.is_empty:
                    await self._poll()
                self._has_queries = trio.Event()
                await self._has_queries.wait()
        finally:
            self._agent.queries.respondents.remove(self._receive)

    async def finish(self) -> None:
        """Return when no leaving member awaits a response.

        Once this load balancer has left, those members would stop while it still sends them requests.
        """
        while self._queries.leaves:  # noqa: ASYNC110 - it changes with each poll
            await trio.sleep(SLOW_INTERVAL)

    def _receive(self, query: IncomingQuery) -> None:
        if query.name in QUERY_NAMES:
            member = self._agent.driver.node.member(query.source_node)
            if member is not None and is_from(member, query):
                self._queries.add(query, trio.current_time())
                self._has_queries.set()

    async def _poll(self) -> None:
        start, usage = trio.current_time(), None
        if self._queries.needs_usage:
            with trio.move_on_at(max(self._queries.next_due, start + MIN_POLL_TIME)):
                usage = await self._balancer.usage()
        responses = self._queries.respond(usage, trio.current_time(), self._blocker())
        for leave in self._queries.leaves:
            if leave.sticky_clients.were_seen:
                await self._mark_down(leave)
        for response in responses:
            # A deploy without a hold relies on this: its new release must pass a health check to get traffic.
            if response.leave is not None and response.leave.is_deploy and response.payload == DRAINED:
                await self._mark_down(response.leave)
            self._send(response)
        # With a thousand servers a poll is slow, so leave half of the time to other tasks.
        now = trio.current_time()
        interval = 0.0 if self._queries.is_empty else self._queries.poll_interval(now)
        await trio.sleep(max(interval, now - start))

    async def _mark_down(self, leave: LeaveProgress) -> None:
        with trio.move_on_after(MIN_POLL_TIME):
            await self._balancer.mark_down(leave.servers)

    def _send(self, response: PendingResponse) -> None:
        for query in response.queries:
            with suppress(LocalProtocolError):  # this query has timed out
                self._agent.queries.respond(query, response.payload)
        leave, now = response.leave, trio.current_time()
        self._logged_until = {name: until for name, until in self._logged_until.items() if until > now}
        if leave is not None and leave.status != NOT_MINE and leave.name not in self._logged_until:
            self._logged_until[leave.name] = leave.deadline + MARGIN
            extra = {"event": "lb.drained", "member": leave.name, "answer": response.payload.decode()}
            log.info(
                "told a leaving member about its server", extra=extra | {"after": Seconds(now - leave.began)}
            )


def is_from(member: SerfMember, query: IncomingQuery) -> bool:
    """Return whether the response to `query` goes to `member`. No member may ask on behalf of another."""
    try:
        return unpack_address(query.addr, query.port) == member.address
    except RemoteProtocolError:
        return False
