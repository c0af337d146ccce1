"""A client for HAProxy's master CLI: lists the processes, and reloads with a verified result.

In HAProxy 2.6, ``reload`` has no response. The connection closes and the master re-executes itself. The
master socket is then unreachable for up to 150 ms, or for 2.2 s if a listener cannot be bound. The only way
to learn the result is to compare the counters of ``show proc`` before and after the reload.

Later versions respond once the new worker has started. If another reload is in progress, they respond
immediately and the command has to be repeated.
"""

import re
from contextlib import suppress

import trio
from msgspec import Struct

from lb.haproxy.api.command_socket import CommandSocket, HAProxyError, UnreachableError

POLL_INTERVAL = 0.02
POLL_TIMEOUT = 0.5
FIRST_RESPONSE_TIMEOUT = 3.0
"""Seconds to wait for an unreachable master. A reload makes it unreachable for at most 2.2 s."""
BUSY_INTERVAL = 0.1
"""Seconds to wait before repeating ``reload`` while the master is busy with another reload."""
_BUSY = "reload is still in progress"
_MASTER = re.compile(r"^(\d{1,10})\s+master\s+(\d{1,10})\b(?:\s+\[failed:\s*(\d{1,10})\])?", re.MULTILINE)
_WORKER = re.compile(r"^(\d{1,10})\s+worker\s+(?:\[was: \d+\]\s+)?(\d{1,10})\s", re.MULTILINE)


class ReloadError(HAProxyError):
    """A reload was requested and failed. The old worker keeps running."""


class ReloadTimeoutError(ReloadError):
    """No new worker appeared in time. The machine may only be busy."""


class Processes(Struct, frozen=True):
    """The parsed response to ``show proc``.

    `failed` counts the failed reloads since the last successful reload.

    `worker` is the pid of the newest worker. In HAProxy 3.1 and later, that worker may still be starting
    while the previous worker serves traffic. Query the admin socket to find out which worker is serving.
    """

    master: int
    reloads: int
    failed: int
    worker: int | None
    old_workers: tuple[int, ...]


class Master:
    """A client for the master CLI. On its `socket`, the prefix ``@!PID`` forwards a command to a worker."""

    __slots__ = ("socket",)

    def __init__(self, socket: CommandSocket) -> None:
        self.socket = socket

    async def wait_for_disconnect(self) -> None:
        """Wait until the master reloads or exits. Return at once if it cannot be reached."""
        with suppress(OSError, trio.BrokenResourceError):
            async with await trio.open_unix_socket(str(self.socket.path)) as connection:
                await connection.receive_some()  # the master sends nothing without a command

    async def processes(self) -> Processes:
        """Return the current master and worker processes.

        Raises:
            UnreachableError: the master does not respond.
            HAProxyError: the response is not a process list.
        """
        return parse_processes(await self.socket.ask("show proc"))

    async def wait_until_reachable(self, deadline: float) -> Processes:
        """Poll until the master responds, and return its processes.

        The master is briefly unreachable after a start or a reload.

        Raises:
            UnreachableError: the master has not responded by `deadline` (on Trio's clock) or within
                `FIRST_RESPONSE_TIMEOUT`, whichever comes first.
        """
        give_up_at = min(deadline, trio.current_time() + FIRST_RESPONSE_TIMEOUT)
        while True:
            try:
                return await self.processes()
            except UnreachableError:
                if trio.current_time() >= give_up_at:
                    raise
            await trio.sleep(POLL_INTERVAL)

    async def reload(self, deadline: float) -> Processes:
        """Reload HAProxy, and return its processes once a new worker exists.

        The new worker may not be serving yet, and it may have read a different version of the file. The
        caller must check the worker's digest. `deadline` is on Trio's clock.

        Raises:
            ReloadError: the master rejected the configuration, or no new worker appeared by `deadline`.
            UnreachableError: the master did not respond before the reload, or was busy until `deadline`.
        """
        before = await self.wait_until_reachable(deadline)
        response = await self._request_reload(deadline)
        if response.startswith("Success=0"):  # HAProxy 2.7 and later
            raise ReloadError(f"haproxy refused to reload: {_first_alert(response)}")
        while trio.current_time() < deadline:
            await trio.sleep(POLL_INTERVAL)
            with suppress(UnreachableError):
                current = await self._poll(before)
                if current is not None:
                    return current
        raise ReloadTimeoutError("haproxy did not start a new worker in time")

    async def _request_reload(self, deadline: float) -> str:
        """Send ``reload`` until the master accepts it. Return the response, or "" if there is none."""
        while True:
            timeout = max((deadline - trio.current_time()) / 2, self.socket.timeout)
            try:
                response = await self.socket.ask("reload", timeout)
            except UnreachableError:
                return ""  # the master may already be re-executing itself; `show proc` will show the result
            if _BUSY not in response:
                return response
            # The reload in progress may have read haproxy.cfg before it was updated, so another is needed.
            if trio.current_time() >= deadline:
                raise UnreachableError("haproxy is still busy with another reload: its log says why")
            await trio.sleep(BUSY_INTERVAL)

    async def _poll(self, before: Processes) -> Processes | None:
        """Return the processes if the reload has succeeded, or None while the result is unknown."""
        current = parse_processes(await self.socket.ask("show proc", POLL_TIMEOUT))
        if current.master != before.master:
            raise ReloadError(f"haproxy was restarted during the reload (process {before.master} is gone)")
        if current.reloads <= before.reloads:
            return None
        if current.failed:
            raise ReloadError(
                "haproxy could not start a worker with the new configuration (its log says why)"
            )
        return None if current.worker in (None, before.worker) else current


def parse_processes(text: str) -> Processes:
    """Parse the response to ``show proc``.

    Raises:
        UnreachableError: the response is empty, because the master is re-executing itself.
        HAProxyError: the response does not list a master.
    """
    if not text:
        raise UnreachableError("haproxy's master closed the connection without responding")
    master = _MASTER.search(text)
    if master is None:
        raise HAProxyError(f"haproxy's response to 'show proc' lists no master: {text[:80]!r}")
    # Sort by the number of reloads that each worker has survived, and ignore the headings. After a failed
    # reload, HAProxy 3.1 and later list the serving worker under "old workers".
    workers = sorted((int(age), order, int(pid)) for order, (pid, age) in enumerate(_WORKER.findall(text)))
    pids = tuple(pid for _, _, pid in workers)
    reloads, failed = int(master[2]), int(master[3] or 0)
    return Processes(int(master[1]), reloads, failed, pids[0] if pids else None, pids[1:])


def _first_alert(response: str) -> str:
    alerts = [line for line in response.splitlines() if "[ALERT]" in line]
    return (alerts or ["no reason given"])[0].strip()
