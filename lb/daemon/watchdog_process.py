"""Starts and stops `lb.haproxy.failover.watchdog`, and sends its heartbeats."""

import os
import subprocess
import sys
from contextlib import suppress

import trio

from gossip.system.original_environment import without_secrets
from lb.haproxy.api.client import HAProxy
from lb.haproxy.failover import watchdog

WATCHDOG_TIMEOUT = 2.0
"""Seconds for which the watchdog may delay a heartbeat, or the exit of gossip-lb."""


class WatchdogProcess:
    """The process that ends the ejections in `haproxy` if gossip-lb exits or hangs."""

    def __init__(self, haproxy: HAProxy) -> None:
        self._haproxy = haproxy
        self._process: trio.Process | None = None

    async def send_heartbeat(self, servers: list[str]) -> None:
        """Name the ejected `servers` to the watchdog. It starts with the first ejection."""
        if self._process is None or self._process.poll() is not None:
            await self.stop()
            if not servers:
                return
            self._process = await trio.lowlevel.open_process(
                [sys.executable, "-BPS", "-m", watchdog.__name__],
                stdin=subprocess.PIPE,
                env={**without_secrets(dict(os.environ)), "PYTHONPATH": os.pathsep.join(sys.path)},
                start_new_session=True,  # it must survive a signal to gossip-lb's process group
            )
        assert self._process.stdin is not None, "the watchdog has no pipe"
        sockets = self._haproxy.sockets
        heartbeat = watchdog.Heartbeat(str(sockets.admin), str(sockets.state_file), servers)
        with trio.move_on_after(WATCHDOG_TIMEOUT) as sending, suppress(trio.BrokenResourceError):
            await self._process.stdin.send_all(heartbeat.encode())
        if sending.cancelled_caught:
            await self.stop()  # the pipe may have half a line, so the next heartbeat starts a new process

    async def stop(self) -> None:
        """Wait until the watchdog has ended the ejections. In a container, it would not outlive gossip-lb."""
        process, self._process = self._process, None
        if process is not None and process.stdin is not None:
            with trio.CancelScope(deadline=trio.current_time() + WATCHDOG_TIMEOUT, shield=True):
                await process.stdin.aclose()
                await process.wait()
