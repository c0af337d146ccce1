"""Watches HAProxy's socket: an outage is logged within a second, counted, and logged when it ends.

The worker's admin socket decides: a running worker listens there without a gap, even during a reload. The
master's socket would not do: it is away briefly in each reload. It is asked only if there is no admin socket:
a worker may serve a file that has none, before a take-over is complete.
"""

import errno
import logging
import math
from collections.abc import Callable

import trio

from gossip.settings.duration import Seconds
from lb.haproxy.api.command_socket import AbsentError, HAProxyError, UnreachableError
from lb.haproxy.api.master import Master
from lb.haproxy.api.runtime import RuntimeApi

log = logging.getLogger("lb.haproxy.outage")

LOOK_INTERVAL = 0.25
"""Seconds between two checks."""
CONFIRM_DELAY = 0.05
"""Seconds until the second check, which confirms an outage."""
START_GRACE = 10.0
"""Seconds that HAProxy has to answer for the first time: it may be started after us, and wait for our
file."""
_OUR_OWN = frozenset((errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EACCES, errno.EPERM))
"""Errors of a check that say nothing about HAProxy."""


class OutageMonitor:
    """Checks `runtime` again and again; `on_return` is called when HAProxy answers again."""

    __slots__ = ("_grace_ends", "_master", "_on_return", "_runtime", "_since", "count")

    def __init__(self, runtime: RuntimeApi, master: Master, on_return: Callable[[], None]) -> None:
        self.count = 0
        """Outages so far, the present one included."""
        self._runtime = runtime
        self._master = master
        self._grace_ends: float | None = None  # None before the start, -inf once HAProxy has answered
        self._on_return = on_return
        self._since: float | None = None

    @property
    def since(self) -> float | None:
        """When the current outage was noticed (Trio's time), None if there is none."""
        return self._since

    def note_exit(self) -> None:
        """Record an exit seen elsewhere: HAProxy may be restarted before the next check."""
        if self._since is None:
            self._note("its process has exited")

    async def run(self) -> None:
        """Watch until cancelled."""
        if self._grace_ends is None:
            self._grace_ends = trio.current_time() + START_GRACE
        while True:
            problem = await self._look()
            if problem and self._since is None:
                await trio.sleep(CONFIRM_DELAY)
                problem = await self._look()
            if problem is not None:
                self._note(problem)
            await trio.sleep(LOOK_INTERVAL)

    async def _look(self) -> str | None:
        """Return why HAProxy does not answer, "" if it does, None if the check was impossible."""
        try:
            await self._runtime.digest()
        except UnreachableError as error:
            is_ours = isinstance(error.__cause__, OSError) and error.__cause__.errno in _OUR_OWN
            is_early = self._grace_ends is not None and trio.current_time() < self._grace_ends
            is_served = isinstance(error, AbsentError) and await self._has_worker()
            return None if is_ours or is_early or is_served else str(error)
        self._grace_ends = -math.inf
        return ""

    async def _has_worker(self) -> bool:
        """Return whether the master has a worker, which must then serve without an admin socket."""
        try:
            return (await self._master.processes()).worker is not None
        except HAProxyError:
            return False

    def _note(self, problem: str) -> None:
        now = trio.current_time()
        if problem and self._since is None:
            self._since = now
            self.count += 1
            extra = {"event": "lb.outage", "reason": problem, "outages": self.count}
            log.error("outage: haproxy does not answer", extra=extra)
        elif not problem and self._since is not None:
            duration = Seconds(now - self._since)
            self._since = None
            extra = {"event": "lb.outage_over", "duration": duration, "outages": self.count}
            log.warning("outage over: haproxy answers again", extra=extra)
            self._on_return()
