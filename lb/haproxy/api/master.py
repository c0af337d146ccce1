"""HAProxy's master process: its list of processes, and a reload whose success is known.

In HAProxy 2.6 ``reload`` has no answer: the connection closes, the master re-executes itself and its socket
is away for up to 150 ms (2.2 s if a listener cannot be bound). Only the counters of ``show proc`` show
afterwards whether the reload succeeded. Later versions answer when the worker has started, or at once if they
are busy with another reload.
"""

import re
from contextlib import suppress
from pathlib import Path

import trio
from msgspec import Struct

from lb.haproxy.api.command_socket import CommandSocket, HAProxyError, UnreachableError

POLL_INTERVAL = 0.02
POLL_TIMEOUT = 0.5
FIRST_ANSWER_TIMEOUT = 3.0
"""Longer than a master is ever away (2.2 s while it tries to bind)."""
BUSY_INTERVAL = 0.1
"""Seconds until a reload is requested again from a master that is busy with another one."""
_BUSY = "reload is still in progress"
_MASTER = re.compile(r"^(\d{1,10})\s+master\s+(\d{1,10})\b(?:\s+\[failed:\s*(\d{1,10})\])?", re.MULTILINE)
_WORKER = re.compile(r"^(\d{1,10})\s+worker\s+(?:\[was: \d+\]\s+)?(\d{1,10})\s", re.MULTILINE)


class ReloadError(HAProxyError):
    """A reload was requested and failed; the old worker continues."""


class Processes(Struct, frozen=True):
    """The answer to ``show proc``; `failed` counts the failed reloads since the last good one.

    `worker` is the newest one. It may still be starting (3.1 and later) while the one before it serves: the
    admin socket knows.
    """

    master: int
    reloads: int
    failed: int
    worker: int | None
    old_workers: tuple[int, ...]


class Master:
    """The master behind its command socket."""

    __slots__ = ("_socket",)

    def __init__(self, socket: CommandSocket) -> None:
        self._socket = socket

    @property
    def path(self) -> Path:
        """The path of the socket."""
        return self._socket.path

    async def peer(self) -> int:
        """Return the id of the process behind the socket, 0 if it is in another process namespace.

        Raises:
            AbsentError: nothing listens.
            UnreachableError: the connection failed for another reason.
        """
        return await self._socket.peer()

    async def ask(self, command: str) -> str:
        """Return the answer to a command; ``@!PID …`` is for one of the workers.

        Raises:
            UnreachableError: the master does not answer.
        """
        return await self._socket.ask(command)

    async def processes(self) -> Processes:
        """Return the current processes.

        Raises:
            UnreachableError: the master does not answer.
            HAProxyError: its answer is not a list of processes.
        """
        return parse_processes(await self._socket.ask("show proc"))

    async def wait_answer(self, deadline: float) -> Processes:
        """Repeat the request until the master answers: it is away briefly after a start or a reload.

        Raises:
            UnreachableError: it stays away for longer, or until `deadline` (Trio's time).
        """
        patience = min(deadline, trio.current_time() + FIRST_ANSWER_TIMEOUT)
        while True:
            try:
                return await self.processes()
            except UnreachableError:
                if trio.current_time() >= patience:
                    raise
            await trio.sleep(POLL_INTERVAL)

    async def reload(self, deadline: float) -> Processes:
        """Reload and return the processes once a new worker is there; `deadline` in Trio's time.

        The new worker may not serve yet, and may have read any file: check its digest.

        Raises:
            ReloadError: the master refused the configuration, or there was no new worker by `deadline`.
            UnreachableError: the master did not answer in the first place, or was busy until `deadline`.
        """
        before = await self.wait_answer(deadline)
        answer = await self._request_reload(deadline)
        if answer.startswith("Success=0"):  # HAProxy 2.7 and later
            raise ReloadError(f"haproxy refused to reload: {_last_alert(answer)}")
        while trio.current_time() < deadline:
            await trio.sleep(POLL_INTERVAL)
            with suppress(UnreachableError):
                now = await self._poll(before)
                if now is not None:
                    return now
        raise ReloadError("haproxy did not start a new worker in time")

    async def _request_reload(self, deadline: float) -> str:
        """Request a reload until the master begins it; return its answer, "" if it gives none."""
        while True:
            patience = max((deadline - trio.current_time()) / 2, self._socket.timeout)
            try:
                answer = await self._socket.ask("reload", patience)
            except UnreachableError:
                return ""  # it may already be re-executing itself: its later answers count
            if _BUSY not in answer:
                return answer
            # The other reload may have read the file before it was ours.
            if trio.current_time() >= deadline:
                raise UnreachableError("haproxy is still busy with another reload: its log says why")
            await trio.sleep(BUSY_INTERVAL)

    async def _poll(self, before: Processes) -> Processes | None:
        """Return the processes if the reload succeeded, None while that is open."""
        now = parse_processes(await self._socket.ask("show proc", POLL_TIMEOUT))
        if now.master != before.master:
            raise ReloadError(f"haproxy was restarted during the reload (process {before.master} is gone)")
        if now.reloads <= before.reloads:
            return None
        if now.failed:
            raise ReloadError("haproxy could not start a worker with it (its log says why)")
        return None if now.worker in (None, before.worker) else now


def parse_processes(text: str) -> Processes:
    """Read the answer to ``show proc``.

    Raises:
        UnreachableError: it is empty, because the master is re-executing itself.
        HAProxyError: it does not list a master.
    """
    if not text:
        raise UnreachableError("haproxy's master closed the connection without an answer")
    master = _MASTER.search(text)
    if master is None:
        raise HAProxyError(f"haproxy's answer to 'show proc' lists no master: {text[:80]!r}")
    # By age in reloads, not by heading: after a failed reload, 3.1 and later list the serving one as old.
    workers = sorted((int(age), order, int(pid)) for order, (pid, age) in enumerate(_WORKER.findall(text)))
    pids = tuple(pid for _, _, pid in workers)
    reloads, failed = int(master[2]), int(master[3] or 0)
    return Processes(int(master[1]), reloads, failed, pids[0] if pids else None, pids[1:])


def _last_alert(answer: str) -> str:
    alerts = [line for line in answer.splitlines() if "[ALERT]" in line]
    return (alerts or ["no reason given"])[0].strip()
