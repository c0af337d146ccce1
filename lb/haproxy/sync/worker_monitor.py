"""Notices a new HAProxy worker, and restores what that worker does not know.

Any process may reload or restart HAProxy. A new worker knows no drains, and it may have loaded a haproxy.cfg
that lacks the newest servers. Old workers keep their connections, and must not send requests to a server that
has been drained since.
"""

import logging
import math
from collections.abc import Callable

import trio

from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.api.runtime import WorkerIdentity
from lb.haproxy.sync.admin_states import AdminStates

log = logging.getLogger("lb.deploy.deployer")  # the released name

POLL_INTERVAL = 1.0
"""Seconds between two reconciliations of the server states. A new worker is noticed within this time."""
URGENT_POLL_INTERVAL = 0.1
"""Seconds between two checks for a new worker while a reload by another process would fail requests."""


class WorkerMonitor:
    """Calls `on_new_worker` after each reload or restart.

    `is_in_sync` says whether haproxy.cfg is current.
    """

    def __init__(
        self,
        haproxy: HAProxy,
        admin_states: AdminStates,
        on_new_worker: Callable[[], None],
        is_in_sync: Callable[[], bool],
    ) -> None:
        self._haproxy = haproxy
        self._admin_states = admin_states
        self._on_new_worker = on_new_worker
        self._is_in_sync = is_in_sync
        self._logged_error: str | None = None

    async def run(self) -> None:
        """Monitor the worker until cancelled."""
        worker: WorkerIdentity | None = None
        must_steer, full_at = True, -math.inf
        while True:
            invalidated = self._admin_states.next_invalidation()
            # Ask the worker itself: the master's newest worker may still be starting.
            before, worker = worker, await self._haproxy.identity()
            if worker not in (None, before):
                self._on_new_worker()
                must_steer = True
            is_full = trio.current_time() >= full_at
            await self._reconcile(is_full=is_full)
            full_at = trio.current_time() + POLL_INTERVAL if is_full else full_at
            if worker is not None and must_steer:
                must_steer = not await self._haproxy.reroute_old_workers()
            with trio.move_on_at(full_at):
                await self._wait_for_change(worker, invalidated)
            must_steer |= invalidated.is_set()

    async def _wait_for_change(self, worker: WorkerIdentity | None, invalidated: trio.Event) -> None:
        """Poll only the worker's identity, which costs far less than the states of its servers."""
        while not invalidated.is_set():
            is_urgent = self._admin_states.has_drains or not self._is_in_sync()
            with trio.move_on_after(URGENT_POLL_INTERVAL if is_urgent else math.inf):
                await invalidated.wait()
                return
            if await self._haproxy.identity() not in (None, worker):
                return

    async def _reconcile(self, *, is_full: bool) -> None:
        failure = None
        try:
            for name, state in (await self._admin_states.reconcile(is_full=is_full)).items():
                log.info(
                    "server state set", extra={"event": "lb.server", "server": str(name), "state": state}
                )
            await self._admin_states.delete_removed()
        except HAProxyError as error:
            # Without a drain to set, or without HAProxy, this failure affects no request.
            if self._admin_states.drained and await self._haproxy.processes() is not None:
                failure = str(error)
        if failure not in (None, self._logged_error):
            log.warning("cannot set drained servers", extra={"reason": failure})
        self._logged_error = failure
