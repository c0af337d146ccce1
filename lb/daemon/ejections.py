"""Passes each poll of HAProxy to `lb.policy.ejection`, and applies and logs its decisions."""

import logging
import os
import subprocess
import sys
from collections.abc import Callable, Collection
from contextlib import suppress

import trio

from gossip.settings.duration import Seconds
from lb.controller import Controller
from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.observer import IDLE_INTERVAL
from lb.haproxy.failover import watchdog
from lb.offload import offload
from lb.policy.ejection import Change, EjectionEvent, Ejector
from lb.policy.rotation import Cause

log = logging.getLogger("lb")

WATCHDOG_TIMEOUT = 2.0
"""Seconds for which the watchdog may delay a heartbeat, or the exit of gossip-lb."""


class Ejections:
    """Ejects failing servers of the backends that `backends` returns, for as long as `run` is running."""

    def __init__(
        self, haproxy: HAProxy, controller: Controller, backends: Callable[[], Collection[str]]
    ) -> None:
        self._haproxy = haproxy
        self._controller = controller
        self._backends = backends
        self._watchdog: trio.Process | None = None

    async def run(self) -> None:
        """Follow the shared poll, which is frequent while there are requests, until cancelled."""
        ejector = Ejector(self._haproxy.observer.error_rates)
        judged: object = None
        try:
            while True:
                view = await self._haproxy.observer.next_view(IDLE_INTERVAL)
                if view.servers is judged:
                    continue
                judged, decisions = view.servers, self._controller.decisions
                events = await offload(
                    len(view.servers),
                    ejector.update,
                    decisions,
                    view.servers,
                    self._backends(),
                    view.taken_at,
                )
                # The watchdog comes first, so that gossip-lb may die at any moment.
                changing = {event.server for event in events if event.change is not Change.SUPERSEDED}
                await self._send_heartbeat([str(name) for name in changing.union(ejector.ejected)])
                if events:
                    self._controller.exclude(Cause.EJECTED, dict.fromkeys(ejector.ejected.values()))
                for event in events:
                    _log(event)
        finally:
            self._controller.exclude(Cause.EJECTED, {})
            await self._stop_watchdog()

    async def _send_heartbeat(self, servers: list[str]) -> None:
        """Name the ejected `servers` to the watchdog. It starts with the first ejection."""
        if self._watchdog is None or self._watchdog.poll() is not None:
            await self._stop_watchdog()
            if not servers:
                return
            self._watchdog = await trio.lowlevel.open_process(
                [sys.executable, "-BPS", "-m", watchdog.__name__],
                stdin=subprocess.PIPE,
                env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
                start_new_session=True,  # it must survive a signal to gossip-lb's process group
            )
        assert self._watchdog.stdin is not None, "the watchdog has no pipe"
        sockets = self._haproxy.sockets
        heartbeat = watchdog.Heartbeat(str(sockets.admin), str(sockets.state_file), servers)
        with trio.fail_after(WATCHDOG_TIMEOUT), suppress(trio.BrokenResourceError):
            await self._watchdog.stdin.send_all(heartbeat.encode())

    async def _stop_watchdog(self) -> None:
        """Wait until the watchdog has ended the ejections. In a container, it would not outlive gossip-lb."""
        process, self._watchdog = self._watchdog, None
        if process is not None and process.stdin is not None:
            with trio.CancelScope(deadline=trio.current_time() + WATCHDOG_TIMEOUT, shield=True):
                await process.stdin.aclose()
                await process.wait()


def _log(event: EjectionEvent) -> None:
    extra: dict[str, object] = {"event": "lb.eject", "server": str(event.server), "reason": str(event.change)}
    if event.ejection is None:
        log.info("ejection ended", extra=extra)
        return
    own, peers = event.ejection.own, event.ejection.peers
    extra |= {"failed": f"{own.failed}/{own.total}", "others_failed": f"{peers.failed}/{peers.total}"}
    log.warning("server ejected", extra=extra | {"for": Seconds(event.ejection.duration)})
