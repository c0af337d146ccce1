"""Detects HAProxy outages, counts them, and logs their start and end.

The monitor checks the worker's admin socket, which stays available even during a reload. The master socket is
not suitable, because it is briefly unreachable during every reload. The master is queried only if the admin
socket does not exist: until a take-over is complete, a worker may be serving a configuration that has no
admin socket.

While HAProxy is healthy, the monitor sends no commands of its own. It keeps an idle connection to the master,
which ends at once when HAProxy exits or reloads, even in another container. A worker that hangs makes the
shared poll of `lb.haproxy.api.observer` fail. Either event starts the checks.
"""

import errno
import logging
import math
from collections.abc import Callable

import trio

from gossip.settings.duration import Seconds
from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import NotListeningError, UnreachableError
from lb.haproxy.api.observer import IDLE_INTERVAL

log = logging.getLogger("lb.haproxy.outage")

CHECK_INTERVAL = 0.25
"""Seconds between two checks, during an outage and while there is no connection to the master."""
CONFIRM_DELAY = 0.05
"""Seconds between a failed check and the second check that confirms the outage."""
START_GRACE = 10.0
"""Seconds that HAProxy has to respond for the first time.

HAProxy may be started after gossip-lb, and may be waiting for gossip-lb to write haproxy.cfg.
"""
_LOCAL_ERRORS = frozenset((errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EACCES, errno.EPERM))
"""Errors that are caused by this process's limits or permissions, and say nothing about HAProxy."""


class OutageMonitor:
    """Detects the outages of `haproxy`, and calls `on_return` when an outage ends."""

    def __init__(self, haproxy: HAProxy, on_return: Callable[[], None]) -> None:
        self.count = 0
        """The number of outages so far, including the current outage."""
        self._haproxy = haproxy
        self._grace_ends: float | None = None  # None before the start, -inf once HAProxy has responded
        self._on_return = on_return
        self._since: float | None = None  # when the current outage was detected

    def note_exit(self) -> None:
        """Record an outage because HAProxy has exited. Polling alone could miss a quick restart."""
        if self._since is None:
            self._record_result("its process has exited")

    async def run(self) -> None:
        """Monitor HAProxy until cancelled."""
        if self._grace_ends is None:
            self._grace_ends = trio.current_time() + START_GRACE
        while True:
            failure = await self._check()
            if failure and self._since is None:
                await trio.sleep(CONFIRM_DELAY)
                failure = await self._check()
            if failure is not None:
                self._record_result(failure)
            await trio.sleep(CHECK_INTERVAL)
            if failure == "" and self._since is None:
                await self._wait_for_trouble()

    async def _wait_for_trouble(self) -> None:
        """Wait until the connection to the master ends or cannot be made, or until a poll fails."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._cancel_after_failed_poll, nursery.cancel_scope)
            await self._haproxy.master.wait_for_disconnect()
            nursery.cancel_scope.cancel()

    async def _cancel_after_failed_poll(self, scope: trio.CancelScope) -> None:
        while (await self._haproxy.observer.next_view(IDLE_INTERVAL)).identity is not None:
            pass
        scope.cancel()

    async def _check(self) -> str | None:
        """Return why HAProxy does not respond, "" if it responds, or None if the check is inconclusive."""
        try:
            await self._haproxy.runtime.digest()
        except UnreachableError as error:
            is_local = isinstance(error.__cause__, OSError) and error.__cause__.errno in _LOCAL_ERRORS
            is_early = self._grace_ends is not None and trio.current_time() < self._grace_ends
            is_served = isinstance(error, NotListeningError) and await self._has_worker()
            return None if is_local or is_early or is_served else str(error)
        self._grace_ends = -math.inf
        return ""

    async def _has_worker(self) -> bool:
        """Return whether the master has a worker, which would be serving without an admin socket."""
        processes = await self._haproxy.processes()
        return processes is not None and processes.worker is not None

    def _record_result(self, failure: str) -> None:
        """Start an outage if `failure` is set, or end the current outage if `failure` is ""."""
        now = trio.current_time()
        if failure and self._since is None:
            self._since = now
            self.count += 1
            extra = {"event": "lb.outage", "reason": failure, "outages": self.count}
            log.error("outage: haproxy does not answer", extra=extra)
        elif not failure and self._since is not None:
            duration = Seconds(now - self._since)
            self._since = None
            extra = {"event": "lb.outage_over", "duration": duration, "outages": self.count}
            log.warning("outage over: haproxy answers again", extra=extra)
            self._on_return()
