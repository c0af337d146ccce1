"""Asks the load balancers to drain this host during a leave, so that the application can stop right after.

The agent sends the drain query (see `gossip.drain.protocol`) and waits until every load balancer has
responded, left or failed, or until the deadline. Serf delivers a query at most once, so each retry is a new
query. A response to any of these queries counts. The agent also waits briefly for a load balancer that has
just left, because it may be restarting.

A load balancer responds within a few seconds, even if requests are still in flight. The agent then
queries that load balancer again, so that those requests get the whole `leave_timeout`.

A load balancer that is managed by Serf event handlers, or that runs an earlier version, has only the tag
``role=lb`` and cannot respond. Its scripts run after the member has left, once Serf has coalesced events for
one to three seconds. The agent therefore waits for `SCRIPT_TIME` after its leave broadcast.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import TYPE_CHECKING

import trio

from gossip.drain.protocol import (
    BALANCER,
    CUT,
    DRAIN,
    DRAINED,
    NOT_MINE,
    QUERY_TIMEOUT,
    ROLE,
    SCRIPT_TIME,
    TAG,
    is_script_balancer,
    query_times,
)
from gossip.errors import LocalProtocolError
from gossip.serf.effects import MemberFailed, MemberLeft, QueryAnswered
from gossip.serf.members import MemberStatus
from gossip.serf.queries import QueryRequest
from gossip.serving.listening import listening
from gossip.settings.duration import Seconds

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from gossip.agent.node.driver import Driver
    from gossip.agent.queries import QueryRouter
    from gossip.serf.effects import Effect, QueryAcked, QueryFinished
    from gossip.serf.members import SerfMember

RESTART_TIME = 5.0
"""Seconds for which a load balancer that has left is assumed to be restarting, with HAProxy still serving."""
TIMEOUT_REMEDY = (
    "the drain has used all of leave_timeout: in a container, raise stop_grace_period (default: 10s), "
    "so that the application has time to stop before Docker kills it"
)

log = logging.getLogger("gossip.agent")


class LeaveDrain:
    """Tracks the load balancers that may still send requests to this host.

    Create it when the leave begins. The whole leave may take `timeout` seconds.

    Attributes:
        deadline: The Trio time at which the leave broadcast must begin.
    """

    def __init__(self, driver: Driver, queries: QueryRouter, timeout: float) -> None:
        self._query_timeout = min(QUERY_TIMEOUT, timeout)
        self._driver = driver
        self._queries = queries
        self._began = trio.current_time()
        me, *others = driver.node.members()
        # A leaving load balancer still responds, and its HAProxy may keep running during a restart.
        alive = [m for m in others if m.status in (MemberStatus.ALIVE, MemberStatus.LEAVING)]
        self._pending = {member.name for member in alive if TAG in member.tags}
        self._returning = {} if TAG in me.tags else self._find_returning(others)
        self._pending |= self._returning.keys()
        self._busy: set[str] = set()  # load balancers that responded but did not drain the server
        self._done = trio.Event()
        has_scripts = any(is_script_balancer(member.tags) for member in alive)
        self._script_time = SCRIPT_TIME if has_scripts and me.tags.get(ROLE) != BALANCER else 0.0
        self.deadline = self._began + timeout - self._script_time

    async def wait(self) -> None:
        """Wait until all load balancers have drained this host, or until the deadline."""
        asked = len(self._pending)
        if not asked:
            return
        with listening(self._driver.observers, self._observe), trio.move_on_at(self.deadline):
            await self._query_until_drained()
        after = Seconds(trio.current_time() - self._began)
        if self._pending or self._busy:
            silent, busy = sorted(self._pending - self._busy), sorted(self._busy)
            extra = {"silent": ",".join(silent), "busy": ",".join(busy), "after": after}
            if trio.current_time() >= self.deadline:
                extra["remedy"] = TIMEOUT_REMEDY
            log.warning("leaving while load balancers use this server", extra=extra)
        else:
            log.info("drained by the load balancers", extra={"balancers": asked, "after": after})

    async def wait_scripts(self, left_at: float) -> None:
        """Wait for Serf event handlers on load balancers to run. The leave broadcast began at `left_at`."""
        await trio.sleep_until(left_at + self._script_time)

    def _find_returning(self, members: Iterable[SerfMember]) -> dict[str, float]:
        """Return the load balancers that may be restarting, each with the time until which to wait for it."""
        now = self._driver.now()
        gone = (m for m in members if m.status is MemberStatus.LEFT and TAG in m.tags)
        return {m.name: m.changed_at + RESTART_TIME for m in gone if now < m.changed_at + RESTART_TIME}

    def _forget_absent(self) -> None:
        for name, until in self._returning.items():
            member = self._driver.node.member(name)
            is_absent = member is None or member.status is MemberStatus.LEFT
            if is_absent and self._driver.now() >= until:
                self._release(name)

    async def _query_until_drained(self) -> None:
        for offset in query_times():
            with trio.move_on_at(self._began + offset):
                await self._done.wait()
            self._forget_absent()
            if self._done.is_set():
                return
            request = QueryRequest(name=DRAIN, tags={TAG: "."}, wants_acks=False, timeout=self._query_timeout)
            with suppress(LocalProtocolError):  # too many queries are running; the next attempt may succeed
                self._queries.ask(request, self._on_response)

    def _on_response(self, effect: QueryAcked | QueryAnswered | QueryFinished) -> None:
        if not isinstance(effect, QueryAnswered) or effect.origin not in self._pending:
            return
        if effect.payload in (DRAINED, NOT_MINE):
            self._busy.discard(effect.origin)
        else:
            self._busy.add(effect.origin)
        has_requests = effect.payload.startswith(CUT)
        if not has_requests:
            self._release(effect.origin)

    def _observe(self, effects: Sequence[Effect], _now: float) -> None:
        for effect in effects:
            if isinstance(effect, MemberLeft | MemberFailed):
                self._release(effect.member.name)  # it can no longer respond

    def _release(self, balancer: str) -> None:
        self._pending.discard(balancer)
        if not self._pending:
            self._done.set()
