"""Asks the load balancers to stop using this agent's server, so that it may stop right after the leave.

`gossip.drain.protocol` has the question and its answers. Serf delivers a query at most once, so every try is
a new one, and an answer to any of them counts.

A load balancer under Serf, or of an earlier version, has only the tag ``role=lb``. Its scripts run when the
member has left, after Serf has collected events for one to three seconds.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import TYPE_CHECKING

import trio

from gossip.drain.protocol import BALANCER, DRAIN, DRAINED, NOT_MINE, ROLE, TAG
from gossip.errors import LocalProtocolError
from gossip.serf.effects import MemberFailed, MemberLeft, QueryAnswered
from gossip.serf.members import MemberStatus
from gossip.serf.queries import QueryRequest
from gossip.settings.duration import Seconds

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from gossip.agent.node.driver import Driver
    from gossip.agent.queries import QueryRouter
    from gossip.serf.effects import Effect, QueryAcked, QueryFinished
    from gossip.serf.members import SerfMember

TRIES = (0.0, 0.5, 1.0, 2.0, 4.0)
"""Seconds from the beginning to each query."""
BUDGET = 7.5
"""Seconds that a leave may take: Docker kills after ten, and the application needs some of them."""
LEAVE_TIME = 2.0
"""Seconds of it that are kept for the leave broadcast."""
RETURN_TIME = 5.0
"""Seconds after its leave in which a load balancer may be restarting, while its HAProxy serves on."""
SCRIPT_TIME = 3.0
"""Seconds from that broadcast until scripts under Serf have run."""

log = logging.getLogger("gossip.agent")


class LeaveDrain:
    """The load balancers that may still use this agent's server; make it when the leave begins."""

    def __init__(self, driver: Driver, queries: QueryRouter) -> None:
        self._driver = driver
        self._queries = queries
        self._began = trio.current_time()
        me, *others = driver.node.members()
        # One that leaves as well still answers: its HAProxy may run on while it restarts.
        alive = [m for m in others if m.status in (MemberStatus.ALIVE, MemberStatus.LEAVING)]
        self._owing = {member.name for member in alive if TAG in member.tags}
        self._returning = {} if TAG in me.tags else self._find_returning(others)
        self._busy: list[str] = []  # load balancers that use the server to the end
        self._done = trio.Event()
        balancers = {member.name for member in alive if member.tags.get(ROLE) == BALANCER}
        self._waits_for_scripts = bool(balancers - self._owing) and me.tags.get(ROLE) != BALANCER
        self._owing |= self._returning.keys()

    @property
    def deadline(self) -> float:
        """When the leave broadcast has to begin, in Trio's time."""
        rest = LEAVE_TIME - 1.5 + SCRIPT_TIME if self._waits_for_scripts else LEAVE_TIME
        return self._began + BUDGET - rest

    async def wait(self) -> None:
        """Return when no load balancer uses the server any more, at the latest at the deadline."""
        asked = len(self._owing)
        if not asked:
            return
        self._driver.observers.append(self._observe)
        try:
            with trio.move_on_at(self.deadline):
                await self._ask_all()
        finally:
            self._driver.observers.remove(self._observe)
        after = Seconds(trio.current_time() - self._began)
        if self._owing or self._busy:
            extra = {"silent": ",".join(sorted(self._owing)), "busy": ",".join(self._busy), "after": after}
            log.warning("leaving while load balancers use this server", extra=extra)
        else:
            log.info("drained by the load balancers", extra={"balancers": asked, "after": after})

    async def wait_scripts(self, left_at: float) -> None:
        """Give load balancers under Serf the time that they need; the leave broadcast began at `left_at`."""
        if self._waits_for_scripts:
            await trio.sleep_until(left_at + SCRIPT_TIME)

    def _find_returning(self, members: Iterable[SerfMember]) -> dict[str, float]:
        """Return the load balancers that may be back soon, and until when to expect them."""
        now = self._driver.now()
        gone = (m for m in members if m.status is MemberStatus.LEFT and TAG in m.tags)
        return {m.name: m.changed_at + RETURN_TIME for m in gone if now < m.changed_at + RETURN_TIME}

    def _forget_absent(self) -> None:
        for name, until in self._returning.items():
            member = self._driver.node.member(name)
            is_absent = member is None or member.status is MemberStatus.LEFT
            if is_absent and self._driver.now() >= until:
                self._release(name)

    async def _ask_all(self) -> None:
        for pause in TRIES:
            with trio.move_on_at(self._began + pause):
                await self._done.wait()
            self._forget_absent()
            if self._done.is_set():
                return
            request = QueryRequest(
                name=DRAIN, tags={TAG: "."}, wants_acks=False, timeout=self.deadline - trio.current_time()
            )
            with suppress(LocalProtocolError):  # too many queries are running: the next try may find room
                self._queries.ask(request, self._hear)
        await self._done.wait()

    def _hear(self, effect: QueryAcked | QueryAnswered | QueryFinished) -> None:
        if isinstance(effect, QueryAnswered) and effect.origin in self._owing:
            if effect.payload not in (DRAINED, NOT_MINE):
                self._busy.append(effect.origin)
            self._release(effect.origin)

    def _observe(self, effects: Sequence[Effect], _now: float) -> None:
        for effect in effects:
            if isinstance(effect, MemberLeft | MemberFailed):
                self._release(effect.member.name)  # it will not answer any more

    def _release(self, balancer: str) -> None:
        self._owing.discard(balancer)
        if not self._owing:
            self._done.set()
