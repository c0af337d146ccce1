"""Asks the load balancers to drain this host during a leave, so that the application can stop right after.

`gossip.drain.leave` makes the decisions. This module sends the queries, waits and logs.
"""

import logging
from collections.abc import Sequence
from contextlib import suppress

import trio

from gossip.agent.node.driver import Driver
from gossip.agent.queries import QueryRouter
from gossip.drain.leave import LeaveProgress
from gossip.errors import LocalProtocolError
from gossip.serf.effects import Effect, QueryAcked, QueryAnswered, QueryFinished
from gossip.serving.listening import listening
from gossip.settings.duration import Seconds

TIMEOUT_REMEDY = (
    "raise leave_timeout above the duration of your slowest request; in a container, also raise "
    "stop_grace_period (default: 10s), so that the application has time to stop before Docker kills it"
)

log = logging.getLogger("gossip.agent")


class LeaveDrain:
    """Waits for the load balancers that may still send requests to this host.

    Create it when the leave begins. The whole leave may take `timeout` seconds, or `longer_timeout` while
    other servers do this host's work.

    Attributes:
        deadline: The Trio time at which the leave broadcast must begin, unless `longer_timeout` applies.
    """

    def __init__(self, driver: Driver, queries: QueryRouter, timeout: float, longer_timeout: float) -> None:
        self._driver = driver
        self._queries = queries
        self._began = trio.current_time()
        self._progress = LeaveProgress(driver.node.members(), timeout, self._began, longer_timeout)
        self._has_input = trio.Event()
        self.deadline = self._progress.deadline

    async def wait(self) -> None:
        """Wait until all load balancers have drained this host, or until the deadline."""
        progress = self._progress
        asked = len(progress.pending)
        if not asked:
            return
        with listening(self._driver.observers, self._observe):
            await self._query_until_drained()
        after = Seconds(trio.current_time() - self._began)
        if progress.pending or progress.busy:
            silent, busy = sorted(progress.pending - progress.busy), sorted(progress.busy)
            extra = {"silent": ",".join(silent), "busy": ",".join(busy), "after": after}
            if trio.current_time() >= self.deadline:
                extra["remedy"] = TIMEOUT_REMEDY
            log.warning("leaving while load balancers use this server", extra=extra)
        else:
            log.info("drained by the load balancers", extra={"balancers": asked, "after": after})

    async def wait_scripts(self, left_at: float) -> None:
        """Wait for Serf event handlers on load balancers to run. The leave broadcast began at `left_at`."""
        await trio.sleep_until(left_at + self._progress.script_time)

    async def _query_until_drained(self) -> None:
        progress = self._progress
        while progress.pending and trio.current_time() < progress.deadline:
            if request := progress.due_query(trio.current_time()):
                with suppress(LocalProtocolError):  # too many queries are running; a retry may succeed
                    self._queries.ask(request, self._on_response)
            if progress.pending:
                with trio.move_on_at(min(progress.next_query_at, progress.deadline)):
                    await self._has_input.wait()
                self._has_input = trio.Event()

    def _on_response(self, effect: QueryAcked | QueryAnswered | QueryFinished) -> None:
        if isinstance(effect, QueryAnswered):
            self._progress.note_response(effect.origin, effect.payload, trio.current_time())
            self._has_input.set()

    def _observe(self, effects: Sequence[Effect], now: float) -> None:
        self._progress.observe(effects, now)
        self._has_input.set()
