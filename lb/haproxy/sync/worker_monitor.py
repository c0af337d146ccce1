"""Notices a new HAProxy worker, and restores what that worker does not know.

Any process may reload or restart HAProxy. A new worker knows no drains, and it may have loaded a haproxy.cfg
that lacks the newest servers. Old workers keep their connections, and must not send requests to a server that
has been drained or marked DOWN since.

Once all servers have their states, the monitor only follows the shared poll (`lb.haproxy.api.observer`). A
new worker shows there, and so does a state that an operator sets. While a server is drained, that poll would
notice a reload too late. So the monitor also keeps an idle connection to the master, which any reload closes.
"""

import logging
import math
from collections.abc import Callable, Mapping

import trio

from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.api.observer import IDLE_INTERVAL
from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.sync.admin_states import AdminStates
from lb.policy.view import ServerName, Servers, WorkerIdentity
from lb.system.offload import offload

log = logging.getLogger("lb")

POLL_INTERVAL = IDLE_INTERVAL
"""Seconds within which a new worker is noticed, and between two reconciliations while states are in flux."""
RESYNC_INTERVAL = 300.0
"""Maximum seconds between two reconciliations of all servers."""
URGENT_POLL_INTERVAL = 0.1
"""Seconds between two checks for a new worker while a reload by another process would fail requests."""
RELOAD_TIME = 5.0
"""Seconds after the start of a reload for which these checks continue."""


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
        self._worker: WorkerIdentity | None = None
        self._full_at = -math.inf  # when the states of all servers must be read again
        self._waiting = trio.CancelScope()  # the wait for the next reconciliation

    async def run(self) -> None:
        """Monitor the worker until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._follow_views)
            nursery.start_soon(self._follow_reloads)
            await self._keep_states()

    async def _follow_views(self) -> None:
        """Request a reconciliation of all servers whenever the shared poll shows a reason for it."""
        inspected: object = None
        were_ready, requested_at = True, -math.inf
        while True:
            view = await self._haproxy.observer.next_view(POLL_INTERVAL)
            now = trio.current_time()
            is_needed = view.identity != self._worker
            # Views are more frequent under load. The margin is for views that are one interval apart.
            if now >= requested_at + POLL_INTERVAL - URGENT_POLL_INTERVAL:
                is_needed |= not self._is_in_sync()
                if view.servers is not inspected:
                    are_ready = _are_all_ready(view.servers)
                    is_needed |= not (are_ready and were_ready)
                    inspected, were_ready = view.servers, are_ready
            if is_needed:
                requested_at = self._full_at = now
                self._waiting.cancel()

    async def _follow_reloads(self) -> None:
        """After each reload, poll the worker's identity, which costs far less than its servers' states."""
        while True:
            await self._haproxy.master.wait_for_disconnect()
            until = trio.current_time() + RELOAD_TIME
            while trio.current_time() < until:
                is_urgent = self._admin_states.has_drains or not self._is_in_sync()
                if is_urgent and await self._haproxy.identity() not in (None, self._worker):
                    self._waiting.cancel()
                await trio.sleep(URGENT_POLL_INTERVAL)

    async def _keep_states(self) -> None:
        must_steer = True
        while True:
            self._waiting = trio.CancelScope()
            invalidated = self._admin_states.next_invalidation()
            # Ask the worker itself: the master's newest worker may still be starting.
            before, worker = self._worker, await self._haproxy.identity()
            self._worker = worker
            if worker not in (None, before):
                self._on_new_worker()
                must_steer = True
            if is_full := trio.current_time() >= self._full_at:
                self._full_at = trio.current_time() + RESYNC_INTERVAL
                must_steer = True  # a server may have gone DOWN, which an old worker does not notice
            is_done = await self._reconcile(is_full=is_full)
            if is_full and not is_done:
                self._full_at = -math.inf
            if worker is not None and must_steer:
                must_steer = not await self._haproxy.reroute_old_workers()
            is_settled = is_done and not must_steer and await self._admin_states.is_settled()
            self._waiting.deadline = self._full_at if is_settled else trio.current_time() + POLL_INTERVAL
            with self._waiting:
                await invalidated.wait()
            must_steer |= invalidated.is_set()

    async def _reconcile(self, *, is_full: bool) -> bool:
        """Give each server its state, delete the removed servers, and return whether HAProxy has obeyed."""
        is_done, failure = False, None
        try:
            changed = await self._admin_states.reconcile(is_full=is_full)
            await offload(len(changed), _log_states, changed)
            await self._admin_states.delete_removed()
            is_done = True
        except HAProxyError as error:
            # Without a drain to set, or without HAProxy, this failure affects no request.
            if self._admin_states.drained and await self._haproxy.processes() is not None:
                failure = str(error)
        if failure not in (None, self._logged_error):
            log.warning("cannot set drained servers", extra={"reason": failure})
        self._logged_error = failure
        return is_done


def _log_states(states: Mapping[ServerName, AdminState]) -> None:
    for name, state in states.items():
        log.info("server state set", extra={"event": "lb.server", "server": str(name), "state": state})


def _are_all_ready(servers: Servers) -> bool:
    """Return whether all servers are UP and ready. ``show stat`` hides the drain of a DOWN server."""
    return not any(each.is_down or each.is_drained for each in servers.values())
