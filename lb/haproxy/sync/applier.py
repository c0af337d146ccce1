"""From a finished file to a worker that runs it: swap, reload, verify, and roll back if it does not work.

One task, one take-over at a time; a newer goal replaces one that waits. There are three reasons to wait: a
recent reload (`min_reload_interval`), too many old workers that are still busy, or an earlier refusal of the
same content. Drained servers do not wait: they are set at once, and again whenever a new worker appears.
"""

import logging
import math
from collections.abc import Awaitable, Callable, Collection

import trio
from msgspec import Struct
from msgspec.structs import replace

from gossip.backoff import Backoff
from gossip.settings.duration import Seconds
from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import HAProxyError, UnreachableError
from lb.haproxy.api.runtime import WorkerIdentity
from lb.haproxy.config.parser import ServerName, configured_servers, embedded_digest
from lb.haproxy.files.config_file import ChangedError, ConfigFile, RejectedError, Swapped
from lb.haproxy.files.directory import SwapError
from lb.haproxy.files.external_edit import OnForeignEdit
from lb.haproxy.process.port_check import find_unbindable
from lb.haproxy.sync.change_detector import OWNERS_EDIT, Custody
from lb.haproxy.sync.desired import DesiredConfig
from lb.haproxy.sync.freeze import Pause
from lb.haproxy.sync.runtime_update import ChangeError, Mode, RuntimePath

log = logging.getLogger("lb.deploy.deployer")

MAX_REASON_LENGTH = 500
WATCH_INTERVAL = 1.0
"""Seconds until a new worker, from any reload, is noticed,"""
EXPOSED_INTERVAL = 0.1
"""and the same while it would fail requests: it knows of no drain, and reads a file that may lack servers."""
OLD_WORKERS_POLL = 0.5
NEW_SERVERS_WAIT = 2.0
"""Longest wait for old workers, in seconds, if new servers need the reload. A WebSocket can last hours."""


Witness = Callable[[bytes, str, bool], Awaitable[int]]
"""Records which file HAProxy runs, why, and whether it is new; returns the change's ID in the history."""


async def _nobody(_content: bytes, _reason: str, _is_new: bool) -> int:
    """Keep no history."""
    return 0


class ApplierSettings(Struct, frozen=True, kw_only=True):
    """The limits of waiting. Times in seconds."""

    min_reload_interval: float = 5.0
    max_old_workers: int = 4
    max_old_workers_wait: float = 30.0
    reconcile_interval: float = 30.0
    retry_delay: float = 60.0
    max_retry_delay: float = 600.0
    on_foreign_edit: OnForeignEdit = OnForeignEdit.RESTORE
    mode: Mode = Mode.AUTO


class RejectedConfig(Struct, frozen=True):
    """Content that did not work: not tried again before `retry_at`, unless it changes."""

    content: bytes
    reason: str
    attempts: int
    retry_at: float


class ConfigApplier:
    """Brings the newest goal into effect. Keep `run` running; call `want` and `want_drained` at any time."""

    def __init__(
        self,
        file: ConfigFile,
        haproxy: HAProxy,
        config: ApplierSettings,
        explain: Callable[[], str] = str,
    ) -> None:
        """Use `file` and `haproxy`; `explain` returns the newest error in HAProxy's log, if known."""
        self.swaps = 0  # files replaced since the start, including rollbacks
        self.refusal: RejectedConfig | None = None
        self.problem = ""  # why file and worker are not in the desired state, for a person
        self.refused_edit = ""  # why the owner's last edit of his file is not in effect
        self._file = file
        self._haproxy = haproxy
        self._config = config
        self._explain = explain
        self._goal: DesiredConfig | None = None
        self._is_waiting = False  # for its turn: work on the goal has not begun
        self._wake = trio.Event()
        self._wake_states = trio.Event()
        self._reloaded_at = -math.inf
        self._is_degraded = False
        self._holds = False  # whether somebody else's change holds the deployment
        self._crowded_since: float | None = None
        self.custody = Custody(file, haproxy)
        self.worker = self.custody.worker
        self.witness: Witness = _nobody
        self.pause = Pause(file)
        self._runtime_path = RuntimePath(self.custody, haproxy)
        self._achieved: DesiredConfig | None = None  # the goal that file and worker last agreed with

    @property
    def goal(self) -> DesiredConfig | None:
        """The file that HAProxy should run, None before the first decision."""
        return self._goal

    @property
    def is_held(self) -> bool:
        """Whether somebody else's change holds the deployment."""
        return self._holds

    @property
    def is_degraded(self) -> bool:
        """Whether the file is right but HAProxy does not answer."""
        return self._is_degraded

    def want(self, goal: DesiredConfig) -> None:
        """Replace the previous goal; if work on it has not begun, its reason is kept as well."""
        if self._goal is not None and self._is_waiting:
            reasons = f"{self._goal.reason}; {goal.reason}"[:MAX_REASON_LENGTH]
            goal = replace(goal, reason=reasons, settled_in=max(goal.settled_in, self._goal.settled_in))
        self._goal = goal
        self._is_waiting = True
        self._wake.set()

    def reconfigure(self, config: ApplierSettings) -> None:
        """Use other limits from now on."""
        self._config = config
        self.retry()

    def retry(self) -> None:
        """Look now, and try again what was refused: its cause may be repaired."""
        if self.refusal is not None:
            self.refusal = replace(self.refusal, retry_at=-math.inf)
        self._wake.set()

    def want_drained(self, servers: Collection[ServerName]) -> None:
        """Replace the set of servers that get no new requests."""
        if self.worker.drained != frozenset(servers):
            self.worker.drained = frozenset(servers)
            self._wake_states.set()

    def look_again(self) -> None:
        """Compare goal, file and worker now, because HAProxy was started or restarted."""
        self._wake.set()
        self._wake_states.set()

    async def run(self) -> None:
        """Work until cancelled; the system calls of a take-over in progress are finished."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._keep_states)
            while True:
                self._wake = trio.Event()
                async with self.pause.turn():
                    pause = await self._advance()
                with trio.move_on_after(pause):
                    await self._wake.wait()

    async def _advance(self) -> float:
        """Do what can be done now; return the seconds until the next check."""
        goal = self.pause.earlier or self._goal
        if goal is None or self._is_frozen() or await self._is_held(goal):
            return self._config.reconcile_interval
        if await self._is_fulfilled(goal):
            self._is_waiting = self._is_waiting and self._goal is not goal
            await self._recall(goal.content)
            return self._config.reconcile_interval
        must_reload = await self._change_servers(goal)
        if self.custody.cause == OWNERS_EDIT:
            return self._config.reconcile_interval  # `lb.daemon.config_watcher` tries it
        now = trio.current_time()
        if self.refusal is not None and self.refusal.content == goal.content and now < self.refusal.retry_at:
            return min(self.refusal.retry_at - now, self._config.reconcile_interval)
        if pause := await self._take_over(goal, must_reload=must_reload):
            return pause
        return 0.0 if self._goal is not goal else self._config.reconcile_interval

    async def _reload_waits(self, content: bytes) -> float:
        """Return the seconds until the next look if a reload has to wait, 0 if not."""
        is_crowded = await self._is_crowded(content)
        wait = self._reloaded_at + self._config.min_reload_interval - trio.current_time()
        return max(wait, OLD_WORKERS_POLL if is_crowded else 0.0)

    async def _recall(self, content: bytes) -> None:
        """Let servers of `content` stay that were to be deleted; they are still drained."""
        if await self.worker.recall(content):
            self._wake_states.set()

    async def _change_servers(self, goal: DesiredConfig) -> bool:
        """Do what commands can do, which waits for nothing; return whether the rest needs a reload."""
        found = await self._runtime_path.find(goal.content) if self._config.mode is Mode.AUTO else None
        if found is None:
            return True
        if found.is_there:
            await self._recall(found.content)
        else:
            try:
                await self._runtime_path.take(found)
            except ChangeError:
                return True
            self._wake_states.set()  # a server that is back may have been drained before it left
            # At once: the file may follow late, or never, and the next change begins with this content.
            if found.is_certain:
                await self._keep(found.content, await self._reason(goal))
        return found.content != goal.content or not found.is_certain

    def _is_frozen(self) -> bool:
        if self.pause.is_complete:
            self.problem = self.pause.words
        return self.pause.is_complete

    async def _is_fulfilled(self, goal: DesiredConfig) -> bool:
        if self.custody.is_verified:  # verified just now: a table of a thousand servers takes a second
            await self._accept(goal)
            return True
        try:
            present = await trio.to_thread.run_sync(self._file.read)
        except SwapError as error:
            problem = str(error)
        else:
            if present == goal.content:
                problem = await self._haproxy.find_problem(goal.content)
                problem = problem or await self.worker.doubt(goal.content)
            else:
                problem = "the file is not the desired one"
        if not problem:
            await self._accept(goal)
            return True
        if self.refusal is None:
            self.problem = problem
        return False

    async def _is_crowded(self, content: bytes) -> bool:
        """Tell whether to let old workers finish first, for at most `max_old_workers_wait`."""
        processes = await self._haproxy.processes()
        if processes is None or len(processes.old_workers) < self._config.max_old_workers:
            self._crowded_since = None
            return False
        now = trio.current_time()
        if self._crowded_since is None:
            self._crowded_since = now
            log.warning("reload waits for old workers", extra={"old_workers": len(processes.old_workers)})
        if now - self._crowded_since >= NEW_SERVERS_WAIT and await self._haproxy.lacks_servers(content):
            return False
        return now - self._crowded_since < self._config.max_old_workers_wait

    async def _take_over(self, goal: DesiredConfig, *, must_reload: bool) -> float:
        """Bring `goal` into effect; return the seconds until the next look if its reload has to wait."""
        start, last = trio.current_time(), self._achieved
        reason = await self._reason(goal)
        before: bytes | None = None
        try:
            before = await trio.to_thread.run_sync(self._file.read)
            if must_reload and (problem := find_unbindable(before, goal.content)):
                raise RejectedError(problem)
            done = await self._swap(goal.content)
            # The file does not wait: somebody else may reload HAProxy, and its newest servers must be there.
            if must_reload and (pause := await self._reload_waits(goal.content)):
                return pause
            self._is_waiting = False
            took = await self._reload(goal.content) if must_reload else 0.0
        except ChangedError:
            self._wake.set()  # handle the edit first, at once
        except UnreachableError as error:
            # The file is right: HAProxy reads it when it comes back. There is nothing to undo.
            self._degrade(str(error))
        except SwapError as error:
            words = "configuration rejected" if isinstance(error, RejectedError) else "swap failed"
            self._refuse(goal, f"{words}: {error}")
        except HAProxyError as error:
            await self._give_up(goal, before, error)
        else:
            change = await self._accept(goal, reason, is_new=must_reload)
            extra: dict[str, object] = {"event": "lb.swap", "id": change}
            extra |= {"path": "reload" if must_reload else "runtime"}
            extra |= _changes(last.content if last else before, goal.content)
            extra |= {"digest": embedded_digest(goal.content) or done.digest}
            extra |= {"settle": Seconds(goal.settled_in), "reload": Seconds(took)}
            extra |= {"took": Seconds(trio.current_time() - start), "reason": reason}
            log.info("configuration deployed", extra=extra)
        return 0.0

    async def _give_up(self, goal: DesiredConfig, before: bytes | None, error: HAProxyError) -> None:
        """Refuse a goal that HAProxy did not load, unless it has read its owner's newest edit instead."""
        if self.custody.is_shared and await trio.to_thread.run_sync(self._file.read) != goal.content:
            self._wake.set()
            return
        said = f"; haproxy says: {alert}" if (alert := self._explain()) else ""
        self._refuse(goal, f"{error}{said}")
        await self._roll_back(goal.content, before)

    async def _reason(self, goal: DesiredConfig) -> str:
        """Return the reason to act now; a goal that was reached and then lost was undone by another cause."""
        cause = self.custody.cause or (self.problem if self._achieved is goal else "")
        if self._achieved is goal:
            return f"restored: {cause}"
        return f"{goal.reason}; {cause}" if cause else goal.reason

    async def _is_held(self, goal: DesiredConfig) -> bool:
        """Keep a copy of somebody else's change to file or worker; tell whether it holds the deployment."""
        try:
            edit = await self.custody.inspect(goal.content)
        except SwapError as error:
            if self.problem != str(error):
                self.problem = str(error)
                extra = {"event": "lb.refused", "reason": self.problem}
                log.error("cannot inspect the configuration file: replacing nothing", extra=extra)  # noqa: TRY400
            return True
        if edit == OWNERS_EDIT:
            self.problem = self.refused_edit or edit
        if edit in ("", OWNERS_EDIT) or self._config.on_foreign_edit is OnForeignEdit.RESTORE:
            self._holds = False
            return False
        self.problem = f"held: {edit}; {self.custody.way_out}"
        if not self._holds:
            log.error(
                "held: keeping somebody else's change", extra={"event": "lb.held", "reason": self.problem}
            )
        self._holds = True
        return True

    async def _swap(self, content: bytes) -> Swapped:
        done = await self.custody.swap(content)
        self.swaps += done.changed
        return done

    async def _reload(self, content: bytes) -> float:
        self._reloaded_at = trio.current_time()
        try:
            # Limited by the reload timeout; if cancelled here, it would continue in HAProxy anyway.
            with trio.CancelScope(shield=True):
                took = await self.worker.take(content)
        finally:
            self._wake_states.set()
        return took

    async def _accept(self, goal: DesiredConfig, reason: str = "", *, is_new: bool = False) -> int:
        """Record that this goal works, and the reason if it is new; return the ID of its change."""
        content = goal.content
        if self._is_degraded or self.refusal is not None:
            extra = {"digest": embedded_digest(content)}
            log.info("haproxy is running the desired configuration", extra=extra)
        if self._achieved is not goal:
            self._achieved = goal
            self._wake_states.set()
        self.custody.settle()
        self.problem = ""
        if self.pause.earlier is goal:
            self.pause.earlier = None
        self.refusal = None
        self._is_degraded = False
        return await self._keep(content, reason or goal.reason, is_new=is_new)

    async def _keep(self, content: bytes, reason: str, *, is_new: bool = True) -> int:
        """Keep what HAProxy runs, for its next start and for the next life of this program."""
        try:
            await trio.to_thread.run_sync(self._file.keep_good, content)
        except SwapError as error:
            log.warning("cannot save the last known good configuration", extra={"reason": str(error)})
        return await self.witness(content, reason, is_new)

    def _degrade(self, reason: str) -> None:
        if not self._is_degraded:
            log.warning("degraded: the file is correct but haproxy does not answer", extra={"reason": reason})
        self._is_degraded = True
        self.problem = reason

    def _refuse(self, goal: DesiredConfig, reason: str) -> None:
        same = self.refusal is not None and self.refusal.content == goal.content
        attempts = 1 + (self.refusal.attempts if same and self.refusal is not None else 0)
        delay = Backoff(self._config.retry_delay, self._config.max_retry_delay).delay(attempts)
        self.refusal = RejectedConfig(goal.content, reason, attempts, trio.current_time() + delay)
        self.problem = reason
        digest = embedded_digest(goal.content)
        extra = {"event": "lb.refused", "reason": reason, "digest": digest, "retry_in": Seconds(delay)}
        log.error("configuration rejected", extra={**extra, "attempt": attempts})

    async def _roll_back(self, failed: bytes, before: bytes | None) -> None:
        """Return to the last known good configuration, by the same procedure; a file with an owner stays."""
        if self.custody.is_shared:
            return
        try:
            good = await trio.to_thread.run_sync(self._file.read_good) or before
            if good is None or good == failed:
                log.error("nothing to roll back to", extra={"event": "lb.alarm"})
                return
            await self._swap(good)
            if await self._haproxy.find_problem(good):
                await self._reload(good)
        except (SwapError, HAProxyError) as error:
            log.error("rollback failed", extra={"event": "lb.alarm", "reason": str(error)})  # noqa: TRY400
            return
        why = self.refusal.reason if self.refusal else ""
        change = await self.witness(good, f"rolled back: {why}", True)
        extra = {"event": "lb.rollback", "id": change, "digest": embedded_digest(good)}
        log.warning("rolled back to the last known good configuration", extra=extra)

    async def _keep_states(self) -> None:
        """Keep the states of servers right: after each change, in each new worker, after an error."""
        worker: WorkerIdentity | None = None
        steered: object = None  # the situation in which old workers know where to send their last requests
        complaint = ""
        while True:
            self._wake_states = trio.Event()
            # The one that obeys, not the master's newest: that may still be starting.
            before, worker = worker, await self._haproxy.identity()
            if worker not in (None, before):
                self._wake.set()  # HAProxy was reloaded or restarted: does it run our goal?
            complaint = await self._correct_states(complaint)
            situation = (worker, self.worker.drained, self._achieved)
            if worker is not None and situation != steered and await self._haproxy.steer_old_workers():
                steered = situation
            with trio.move_on_after(WATCH_INTERVAL):
                await self._wait_for_news(worker)

    async def _wait_for_news(self, worker: WorkerIdentity | None) -> None:
        """Return when states may have to change; asking who answers costs far less than comparing them."""
        while not self._wake_states.is_set():
            is_exposed = self.worker.has_drains or bool(self.problem)
            with trio.move_on_after(EXPOSED_INTERVAL if is_exposed else math.inf):
                await self._wake_states.wait()
                return
            if await self._haproxy.identity() not in (None, worker):
                return

    async def _correct_states(self, complaint: str) -> str:
        """Correct the states of servers; return why that is impossible, which the log says once."""
        try:
            for name, state in (await self.worker.correct_states()).items():
                extra = {"event": "lb.server", "server": str(name), "state": state}
                log.info("server state set", extra=extra)
            await self.worker.delete_retired()
        except HAProxyError as error:
            if not self.worker.drained or await self._haproxy.processes() is None:
                return ""  # nobody waits for it
            if str(error) != complaint:
                log.warning("cannot set drained servers", extra={"reason": str(error)})
            return str(error)
        return ""


def _changes(before: bytes | None, after: bytes) -> dict[str, int]:
    """Count the servers that were added, removed and moved."""
    old = {place.name: place for place in configured_servers(before or b"")}
    new = {place.name: place for place in configured_servers(after)}
    moved = sum(new[name] != old[name] for name in new.keys() & old.keys())
    return {"added": len(new.keys() - old.keys()), "removed": len(old.keys() - new.keys()), "changed": moved}
