"""Connects `open_queries` to an agent and a load balancer: receives queries, polls, and responds.

`monitor_releases` polls while a release has not proven itself, and records how that release serves.
"""

import logging
import math
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import NoReturn

import trio

from gossip.agent.agent import Agent
from gossip.drain.protocol import DRAINED
from gossip.errors import LocalProtocolError
from gossip.serf.queries import IncomingQuery
from gossip.serving.listening import listening
from gossip.settings.duration import Seconds
from lb.balancer import DrainingBalancer
from lb.policy.plan import ServerKey
from lb.policy.rotation import Cause
from lb.policy.snapshot import Policy
from lb.queries.backend_hosts import Snapshot
from lb.queries.hold_inquiry import Blockers, FindRoutes, no_routes
from lb.queries.leaves import Leave
from lb.queries.open_queries import MARGIN, SLOW_INTERVAL, DrainQueries, PendingResponse
from lb.queries.release_history import ReleaseHistory

MIN_POLL_TIME = 0.5
"""Seconds that a poll may take even if a query is due earlier."""

log = logging.getLogger("lb")

MIN_INTERVAL = 1.0
"""Minimum seconds between two checks of whether the releases serve well."""
INTERVAL_PER_SERVER = 0.003
"""Seconds, per server, between two such checks."""


class DrainResponder:
    """Answers the queries that reach `agent`. `exclude` is `lb.controller.Controller.exclude`."""

    def __init__(
        self,
        agent: Agent,
        policy: Policy,
        exclude: Callable[[Cause, Mapping[ServerKey, int | None]], None],
        balancer: DrainingBalancer,
        history: ReleaseHistory,
        blockers: Callable[[], Blockers] = Blockers,
        find_routes: FindRoutes = no_routes,
    ) -> None:
        self._agent = agent
        self._balancer = balancer
        self._policy = policy
        self._exclude = exclude
        self._blockers = blockers
        self._queries = DrainQueries(policy, balancer.error_rates, trio.current_time(), history, find_routes)
        self._has_queries = trio.Event()
        self._outdated: set[ServerKey] | None = None  # None also ends the drains of a failed responder
        self._logged_until: dict[str, float] = {}  # each leave is logged once, although it asks repeatedly

    async def run(self) -> None:
        """Answer until cancelled, and keep the release history on which the responses depend."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(monitor_releases, self._policy, self._balancer, self._queries.history)
            await self._answer()

    async def _answer(self) -> None:
        respondents = self._agent.queries.respondents
        with listening(respondents, self._receive), listening(self._policy.on_member, self._queries.observe):
            while True:
                while not self._queries.is_empty:
                    await self._poll()
                    self._drain_outdated()
                self._has_queries = trio.Event()
                has_outdated = self._drain_outdated()
                with trio.move_on_after(SLOW_INTERVAL if has_outdated else math.inf):
                    await self._has_queries.wait()

    def _drain_outdated(self) -> bool:
        """Drain exactly the servers whose replacements are being soaked, and return whether there are any."""
        outdated = self._queries.outdated(trio.current_time())
        if outdated != self._outdated:
            self._exclude(Cause.OUTDATED, dict.fromkeys(outdated))
            self._outdated = outdated
        return bool(outdated)

    async def finish(self) -> None:
        """Return when no leaving member awaits a response.

        Once this load balancer has left, those members would stop while it still sends them requests.
        """
        while self._queries.leaves:  # noqa: ASYNC110 - it changes with each poll
            await trio.sleep(SLOW_INTERVAL)

    def _receive(self, query: IncomingQuery) -> None:
        self._queries.add(query, self._agent.driver.node.member(query.source_node), trio.current_time())
        self._has_queries.set()

    async def _poll(self) -> None:
        start, view = trio.current_time(), None
        with trio.move_on_at(max(self._queries.next_due, start + MIN_POLL_TIME)):
            view = await self._balancer.view()
        views = None if view is None else view.servers
        responses = self._queries.respond(views, trio.current_time(), self._blockers())
        for leave in self._queries.leaves:
            if leave.progress.has_sticky_clients:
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

    async def _mark_down(self, leave: Leave) -> None:
        with trio.move_on_after(MIN_POLL_TIME):
            await self._balancer.mark_down([server.full_name for server in leave.servers])

    def _send(self, response: PendingResponse) -> None:
        for query in response.queries:
            with suppress(LocalProtocolError):  # this query has timed out
                self._agent.queries.respond(query, response.payload)
        leave, now = response.leave, trio.current_time()
        self._logged_until = {name: until for name, until in self._logged_until.items() if until > now}
        if leave is not None and leave.servers and leave.name not in self._logged_until:
            self._logged_until[leave.name] = leave.deadline + MARGIN
            extra = {"event": "lb.drained", "member": leave.name, "answer": response.payload.decode()}
            log.info(
                "told a leaving member about its server", extra=extra | {"after": Seconds(now - leave.began)}
            )


async def monitor_releases(policy: Policy, balancer: DrainingBalancer, history: ReleaseHistory) -> NoReturn:
    """Keep `history` up to date until cancelled. While all releases are proven, `balancer` is not read."""
    while True:
        last_check = trio.current_time()
        await trio.sleep(max(MIN_INTERVAL, INTERVAL_PER_SERVER * len(policy.snapshot.plan.servers)))
        await balancer.wait_while_quiet()
        history.retain(policy.snapshot.members)
        unread = Snapshot(policy.snapshot, None, balancer.error_rates, history, trio.current_time())
        backends = unread.unproven_backends()
        if not backends:
            continue
        view = await balancer.view(newer_than=last_check, backends=backends)
        if view is None:
            continue
        snapshot = Snapshot(policy.snapshot, view.servers, balancer.error_rates, history, trio.current_time())
        for backend in backends:
            await trio.lowlevel.checkpoint()  # a full backend takes tens of milliseconds
            snapshot.record_releases(backend)
