"""Makes HAProxy run the desired configuration, and rolls back if that fails.

One task repeats three steps:

1. `SyncTarget.observe` reads haproxy.cfg and queries the worker.
2. The pure function `lb.haproxy.sync.next_action.next_action` picks one action.
3. `ConfigApplier` executes that action.

A *round* repeats these steps for one desired configuration, until HAProxy runs it or the next action is to
wait. A new server takes two actions: `UpdateServers` adds it through the Runtime API, and `WriteFile` brings
haproxy.cfg up to date. A renewed certificate takes `WriteFile` and then `Renewal`, and any other change takes
`WriteFile` and then `Reload`. A changed file of the operator's ``crt`` lines takes `CheckCertificates` first.

If HAProxy rejects the file, haproxy.cfg and the worker stay as they are. If the reload fails, `Rollback`
restores the last configuration that worked, unless haproxy.cfg is user-managed. In both cases the rejected
configuration is retried with exponential backoff, which starts at a second after a timeout or a failed
write. A different configuration is tried at once.

A round starts when the desired configuration or a certificate file changes, when a new worker appears, and
every ``reconcile_interval``. So one loop repairs a crash, a manual edit, and a reload by another process.
Only the first round for a new configuration looks at no more backends than it changes. Every other round
compares all servers, and there is such a round every ``reconcile_interval``, however often servers change.
Drains do not wait for a round: `lb.haproxy.sync.worker_monitor` applies them in a second task.
"""

import logging
import math
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import assert_never

import trio
from msgspec import Struct
from msgspec.structs import replace

from gossip.settings.duration import Seconds
from gossip.system.backoff import Backoff
from gossip.text.phrases import shortened
from lb.haproxy.api.client import Sockets
from lb.haproxy.api.command_socket import HAProxyError, TimedOutError, UnreachableError
from lb.haproxy.api.master import ReloadTimeoutError
from lb.haproxy.config.parsed_config import ParsedConfig
from lb.haproxy.files.config_file import RejectedError, ValidationTimeoutError, content_hash
from lb.haproxy.files.swap import ChangedError
from lb.haproxy.process.port_check import find_unbindable
from lb.haproxy.sync.change_detector import Recovery
from lb.haproxy.sync.freeze import Freeze, read_freeze, remove_freeze, write_freeze
from lb.haproxy.sync.next_action import (
    TIMEOUT_RETRY_DELAY,
    Action,
    ApplierSettings,
    ApplierState,
    CertificateCheck,
    CheckCertificates,
    Confirm,
    Observation,
    RejectedConfig,
    Reload,
    Rollback,
    UpdateServers,
    Wait,
    WriteFile,
    next_action,
)
from lb.haproxy.sync.renewal import Renewal
from lb.haproxy.sync.runtime_update import ServerUpdate
from lb.haproxy.sync.status import Blocker, SyncStatus
from lb.haproxy.sync.target import SyncTarget
from lb.haproxy.sync.worker_monitor import WorkerMonitor
from lb.state_files.directory import SwapError
from lb.system.offload import offload

__all__ = ["ApplierSettings", "ConfigApplier", "DesiredConfig", "RenderError"]

log = logging.getLogger("lb")

MAX_REASON_LENGTH = 500
_NEW_CERTIFICATES = "certificate files changed"

OnApplied = Callable[[ParsedConfig, str, bool], Awaitable[int]]
"""Receives the configuration that HAProxy runs, the reason, and whether it is new. Returns its history ID."""


class DesiredConfig(Struct, frozen=True):
    """The haproxy.cfg that HAProxy should run, and why it has changed."""

    config: ParsedConfig
    reason: str
    settled_in: float = 0.0  # seconds from the oldest membership change to the decision

    @property
    def content(self) -> bytes:
        """The text of the file."""
        return self.config.content


class RenderError(Struct, frozen=True):
    """Why no configuration could be rendered for the newest plan."""

    reason: str


@dataclass(slots=True)
class _Round:
    """What one round has done so far, for the log and the history."""

    desired: DesiredConfig
    started_at: float
    previous_file: bytes | None = None
    reason: str | None = None  # set by the first action that changes something
    reload_seconds: float | None = None


class ConfigApplier:
    """Applies the newest desired configuration to `target`. Keep `run` running, and call `want` at any time.

    `last_alert` returns the newest error in HAProxy's log, or "" if that log is not available.
    """

    def __init__(
        self,
        target: SyncTarget,
        settings: ApplierSettings,
        on_applied: OnApplied,
        last_alert: Callable[[], str],
    ) -> None:
        self.desired: DesiredConfig | None = None  # the newest configuration that could be rendered
        self.freeze: Freeze | None = None
        self.swaps = 0  # how often haproxy.cfg has been replaced, including rollbacks
        self._target = target
        self._settings = settings
        self._on_applied = on_applied
        self._last_alert = last_alert
        self._state = ApplierState()
        # One status for each stage: reading the operator's files, rendering, and applying.
        self._edit_status = self._render_status = self._round_status = SyncStatus()
        # True while `desired` waits to be applied. If `want` replaces it meanwhile, both reasons are kept.
        self._is_queued = False
        # The last configuration that HAProxy was confirmed to run. The log describes changes relative to it.
        self._confirmed: DesiredConfig | None = None
        self._requested_rollback: DesiredConfig | None = None
        self._attempted: DesiredConfig | None = None  # the configuration of the last round
        self._full_check_at = -math.inf  # when all of the worker's servers must be compared again
        self._wake = trio.Event()
        self._round_lock = trio.Lock()
        self._round_ended = trio.Event()

    @property
    def status(self) -> SyncStatus:
        """Why HAProxy is not up to date. Of several problems, the one at the earliest stage is returned."""
        for status in (self._edit_status, self._render_status):
            if status.problem:
                return status
        return self._round_status

    @property
    def running(self) -> ParsedConfig | None:
        """The last configuration that HAProxy was seen to run, or None if none is known yet."""
        return self._target.running.known.good

    @property
    def edit_undone_at(self) -> float | None:
        """When a manual edit of haproxy.cfg was last undone, on Trio's clock."""
        return self._target.changes.undone_at

    @property
    def rejected(self) -> RejectedConfig | None:
        """The last rejected configuration. It is reset to None once HAProxy runs the desired one."""
        return self._state.rejected

    @property
    def is_rolling_back(self) -> bool:
        """Whether an operator's rollback is not in effect yet."""
        return self._requested_rollback is not None

    def want(self, desired: DesiredConfig | RenderError) -> None:
        """Replace the desired configuration. After a `RenderError`, HAProxy keeps the previous one."""
        if isinstance(desired, RenderError):
            problem = f"cannot render haproxy.cfg: {desired.reason}"
            now = trio.current_time()
            self._render_status = self._render_status.followed_by(Blocker.RENDER_FAILED, problem, now)
            return
        self._render_status = SyncStatus()
        if self.desired is not None and self._is_queued:
            reason = shortened(f"{self.desired.reason}; {desired.reason}", MAX_REASON_LENGTH)
            desired = DesiredConfig(desired.config, reason, max(desired.settled_in, self.desired.settled_in))
        self.desired, self._is_queued = desired, True
        self._wake.set()

    def note_edit_result(self, error: str | None) -> None:
        """Record why the operator's edit does not work. None means that no rejected edit is left."""
        problem = f"the file was edited, and haproxy refuses it: {error}" if error else ""
        self._edit_status = self._edit_status.followed_by(Blocker.REJECTED_EDIT, problem, trio.current_time())
        if error:
            self._wake.set()  # new servers may be waiting for a reload that cannot happen now

    def reconfigure(self, settings: ApplierSettings) -> None:
        """Use other settings from now on."""
        self._settings = settings
        self._retry_now()

    def check_now(self) -> None:
        """Compare haproxy.cfg, the worker and the server states with what they should be, without delay."""
        self._full_check_at = -math.inf
        self._wake.set()
        self._target.admin_states.invalidate()

    def _start_round(self) -> None:
        self._wake.set()

    def _retry_now(self) -> None:
        """Start a round that ignores the backoff, because the operator may have removed the cause."""
        if self.rejected is not None:
            self._state = replace(self._state, rejected=replace(self.rejected, retry_at=-math.inf))
        self._wake.set()

    # --- operator commands

    def restore_freeze(self) -> None:
        """Continue the freeze of a previous run. This method blocks."""
        self.freeze = read_freeze(self._target.file)

    async def begin_freeze(self, reason: str, roll_back_to: DesiredConfig | None = None) -> None:
        """After the current round, apply no configuration other than `roll_back_to`.

        Raises:
            SwapError: the freeze cannot be stored, and nothing has changed.
        """
        async with self._round_lock:
            self.freeze = await trio.to_thread.run_sync(write_freeze, self._target.file, reason)
            if roll_back_to is not None:
                self._requested_rollback = roll_back_to
                self._target.admin_states.forget_removed()
        self._retry_now()

    async def end_freeze(self) -> None:
        """Apply the desired configuration again.

        Raises:
            OSError: the stored freeze cannot be deleted, and nothing has changed.
        """
        async with self._round_lock:
            remove_freeze(self._target.file)
            self.freeze = self._requested_rollback = None
        self._retry_now()

    async def wait_until_idle(self) -> None:
        """Wait for the end of the current round, if there is one."""
        async with self._round_lock:
            pass

    async def wait_for_round(self) -> None:
        """Wait for the end of the current round, or else of the next one."""
        await self._round_ended.wait()

    # --- the loop

    async def run(self) -> None:
        """Apply configurations until cancelled. A reload or a runtime update in progress is completed."""
        target = self._target
        # During a freeze, no round tells which configuration runs.
        await target.running.known.load_saved_good()
        monitor = WorkerMonitor(
            target.haproxy, target.admin_states, self._start_round, lambda: not self._round_status.problem
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(monitor.run)
            nursery.start_soon(target.certificates.watch, self._retry_now)
            while True:
                self._wake = trio.Event()
                async with self._round_lock:
                    delay = await self._run_round()
                self._round_ended.set()
                self._round_ended = trio.Event()
                with trio.move_on_at(min(trio.current_time() + delay, self._full_check_at)):
                    await self._wake.wait()

    async def _run_round(self) -> float:
        """Act until nothing more can be done now, and return the seconds until the next round."""
        is_full = self.desired is self._attempted or trio.current_time() >= self._full_check_at
        self._attempted = self.desired
        if is_full:
            self._full_check_at = math.inf  # unless `check_now` is called during this round
        try:
            return await self._apply_desired(is_full=is_full)
        finally:
            next_check = trio.current_time() + self._settings.reconcile_interval
            self._full_check_at = min(self._full_check_at, next_check)

    async def _apply_desired(self, *, is_full: bool) -> float:
        if self.freeze is not None and self._requested_rollback is None:
            self._report(Blocker.FROZEN, str(self.freeze))
            return self._settings.reconcile_interval
        desired = self._requested_rollback or self.desired
        if desired is None:
            return self._settings.reconcile_interval
        this_round = _Round(desired, trio.current_time())
        self._state = replace(self._state, updates=0)
        while True:
            has_rejection = self.rejected is not None or bool(self._edit_status.problem)
            can_reload = not has_rejection and self._round_status.blocker is not Blocker.UNREACHABLE
            observed = await self._target.observe(
                desired.config, self._settings, is_full=is_full, can_reload=can_reload
            )
            action = next_action(desired.content, observed, self._state, self._settings)
            if (delay := await self._execute(action, observed, this_round)) is not None:
                return delay

    async def _execute(self, action: Action, observed: Observation, this_round: _Round) -> float | None:  # noqa: PLR0911
        """Execute `action`. Return the seconds until the next round, or None if this round continues."""
        if isinstance(action, UpdateServers | WriteFile | Renewal | Reload):
            self._report(self._round_status.blocker, self._describe_difference(observed, this_round.desired))
            self._begin_change(observed, this_round)
        match action:
            case Wait():
                await self._wait(action.blocker, observed, this_round.desired)
                return action.seconds
            case Confirm():
                return await self._confirm(this_round, self._certificate_problem(observed))
            case UpdateServers():
                return await self._update_servers(action.update, this_round)
            case CheckCertificates():
                await self._check_certificates(action.digest, this_round.desired)
            case WriteFile():
                return await self._write_file(observed.file, this_round, needs_reload=action.needs_reload)
            case Renewal():
                return await self._confirm(this_round) if await self._target.renewer.perform(action) else None
            case Reload():
                return await self._reload(this_round, must_reload=observed.new_certificates is not None)
            case Rollback():
                return await self._roll_back(this_round)
            case _:
                assert_never(action)
        return None

    # --- the actions

    async def _wait(self, blocker: Blocker, observed: Observation, desired: DesiredConfig) -> None:
        change, before = observed.external_change, self._round_status
        if blocker is Blocker.UNREADABLE_FILE and change is not None:
            problem = change.detail
            if (before.blocker, before.problem) != (blocker, problem):
                extra = {"event": "lb.refused", "reason": problem}
                log.error("cannot inspect the configuration file: replacing nothing", extra=extra)
        elif blocker is Blocker.EXTERNAL_CHANGE:
            file = self._target.file
            remedy = f"copy {file.good_path} to {file.target}, or restart with --on-foreign-edit=restore"
            problem = f"no configuration is applied after a manual change ({change}); {remedy}"
            if before.blocker is not blocker:
                log.error(
                    "held: keeping somebody else's change", extra={"event": "lb.held", "reason": problem}
                )
        else:
            problem = self._describe_difference(observed, desired)
            await self._keep_returned_servers(observed, desired)
        if blocker is Blocker.OLD_WORKERS and self._state.crowded_since is None:
            self._state = replace(self._state, crowded_since=observed.now)
            log.warning("reload waits for old workers", extra={"old_workers": observed.old_workers})
        if before.blocker is Blocker.UNREACHABLE and blocker is Blocker.RECENT_RELOAD:
            blocker = Blocker.UNREACHABLE  # it still is, during the delay between two reload attempts
        self._report(blocker, problem)

    async def _keep_returned_servers(self, observed: Observation, desired: DesiredConfig) -> None:
        """Cancel the deletion of servers that are wanted again, if the worker has all wanted servers."""
        if observed.mismatch is None:
            await self._target.admin_states.cancel_removals(desired.config)
        elif observed.update is not None and observed.update.is_done:
            await self._target.admin_states.cancel_removals(observed.update.config)

    async def _update_servers(self, update: ServerUpdate, this_round: _Round) -> float | None:
        self._state = replace(self._state, updates=self._state.updates + 1)
        if update.is_trusted and update.config.content == this_round.desired.content:
            self._dequeue(this_round.desired)
        try:
            has_worked = await self._target.updater.perform(update)
        except TimedOutError as error:
            self._report(Blocker.SLOW_WORKER, str(error))
            return TIMEOUT_RETRY_DELAY
        if has_worked:
            self._target.admin_states.invalidate()  # a returning server may have been drained when it left
            if update.is_trusted:
                # Save the configuration now, because the next runtime update is computed from the saved copy.
                # haproxy.cfg may be written much later, or never.
                await self._save(update.config, this_round.reason or "", is_new=True)
        return None

    async def _write_file(
        self, present: bytes | None, this_round: _Round, *, needs_reload: bool
    ) -> float | None:
        desired, mode = this_round.desired, self._target.changes.mode
        newest = self.desired or desired
        if newest is not desired and mode.would_undo_edit(desired.content, newest.content):
            return 0.0  # an edit was accepted during this round, and only the newer configuration has it
        try:
            if needs_reload:
                await trio.to_thread.run_sync(
                    _check_ports, self._target.haproxy.sockets, present, desired.content
                )
            await self._swap(desired.config)
        except ChangedError:
            return 0.0  # the next round saves a copy of the manual edit first
        except SwapError as error:
            failure = "configuration rejected" if isinstance(error, RejectedError) else "swap failed"
            return self._reject(desired, f"{failure}: {error}", error)
        return None if needs_reload else await self._confirm(this_round)

    async def _check_certificates(self, digest: str, desired: DesiredConfig) -> None:
        previous = self._state.certificate_check
        problem = await trio.to_thread.run_sync(self._target.certificates.find_problem, desired.content)
        if problem and (previous is None or previous.digest != digest or not previous.problem):
            do = "correct the files; until then HAProxy keeps its certificates, but must not be restarted"
            extra = {"event": "lb.refused", "reason": problem, "do": do}
            log.error("changed certificate files rejected", extra=extra)
        self._state = replace(
            self._state, certificate_check=CertificateCheck(digest, problem, trio.current_time())
        )

    async def _reload(self, this_round: _Round, *, must_reload: bool) -> float | None:
        desired, target = this_round.desired, self._target
        self._dequeue(desired)
        self._state = replace(self._state, reloaded_at=trio.current_time(), crowded_since=None)
        try:
            this_round.reload_seconds = await target.reload(desired.config, must_reload=must_reload)
        except UnreachableError as error:
            if self._round_status.blocker is not Blocker.UNREACHABLE:
                log.warning(
                    "degraded: the file is correct but haproxy does not answer", extra={"reason": str(error)}
                )
            self._report(Blocker.UNREACHABLE, str(error))
            return self._settings.reconcile_interval
        except SwapError as error:
            return self._reject(desired, f"swap failed: {error}", error)
        except HAProxyError as error:
            recovery = await target.changes.mode.recovery(target.changes, desired.content)
            if recovery is Recovery.START_OVER:
                return 0.0
            alert = self._last_alert()
            delay = self._reject(desired, f"{error}; haproxy says: {alert}" if alert else str(error), error)
            self._state = replace(self._state, needs_rollback=recovery is Recovery.ROLL_BACK)
            return None if self._state.needs_rollback else delay
        return await self._confirm(this_round)

    async def _roll_back(self, this_round: _Round) -> float:
        self._state = replace(self._state, needs_rollback=False)
        target = self._target
        good = await target.running.known.read_good_file()
        if good is None and this_round.previous_file is not None:
            good = await target.running.known.parse(this_round.previous_file)
        if good is None or good.content == this_round.desired.content:
            log.error("nothing to roll back to", extra={"event": "lb.alarm"})
            return self._settings.reconcile_interval
        try:
            await self._swap(good)
            if await target.haproxy.describe_mismatch(good):
                self._state = replace(self._state, reloaded_at=trio.current_time())
                await target.reload(good)
        except (SwapError, HAProxyError) as error:
            log.error("rollback failed", extra={"event": "lb.alarm", "reason": str(error)})  # noqa: TRY400
        else:
            history_id = await self._on_applied(good, f"rolled back: {self._round_status.problem}", True)
            extra = {"event": "lb.rollback", "id": history_id, "digest": good.digest}
            log.warning("rolled back to the last known good configuration", extra=extra)
        return self._settings.reconcile_interval

    async def _confirm(self, this_round: _Round, certificate_problem: str = "") -> float:
        desired, previous, running = this_round.desired, self._confirmed, self._target.running
        if self._round_status.blocker is Blocker.UNREACHABLE or self.rejected is not None:
            log.info("haproxy is running the desired configuration", extra={"digest": desired.config.digest})
        self._dequeue(desired)
        self._confirmed = desired
        self._report(None, certificate_problem)
        self._state = replace(self._state, rejected=None, crowded_since=None)
        self._target.changes.forget_changes()
        if self._requested_rollback is desired:
            self._requested_rollback = None
        if previous is not desired:
            self._target.admin_states.invalidate()
        was_reloaded = this_round.reload_seconds is not None
        history_id = await self._save(
            desired.config, this_round.reason or desired.reason, is_new=was_reloaded
        )
        await self._target.admin_states.cancel_removals(desired.config)
        if this_round.reason is not None:
            before = (
                previous.config if previous else await running.known.parse(this_round.previous_file or b"")
            )
            size = len(before.addresses) + len(desired.config.addresses)
            _log_applied(this_round, history_id, await offload(size, _count_changes, before, desired.config))
        return self._settings.reconcile_interval

    # --- steps that several actions share

    def _report(self, blocker: Blocker | None, problem: str) -> None:
        self._round_status = self._round_status.followed_by(blocker, problem, trio.current_time())

    def _describe_difference(self, observed: Observation, desired: DesiredConfig) -> str:
        """Return how haproxy.cfg or the worker differs, unless a rejection explains it better."""
        if self.rejected is not None:
            return self.rejected.reason
        if observed.external_change is not None:
            return str(observed.external_change)
        if observed.has_certificate_writer:
            return "another process is still writing a certificate file"
        if observed.new_certificates is not None:
            return _NEW_CERTIFICATES
        if observed.file != desired.content or observed.mismatch is None:
            return "the file is not the desired one"
        return observed.mismatch.description

    def _certificate_problem(self, observed: Observation) -> str:
        """Return why a worker with the desired configuration keeps its old certificates, or ""."""
        check = self._state.certificate_check
        if check is None or check.digest != observed.new_certificates:
            return ""
        return f"{_NEW_CERTIFICATES}, but cannot be used: {check.problem}"

    def _begin_change(self, observed: Observation, this_round: _Round) -> None:
        if this_round.reason is not None:
            return
        desired, change = this_round.desired, observed.external_change
        this_round.previous_file = observed.file
        if observed.new_certificates is not None:
            this_round.reason = _NEW_CERTIFICATES
        elif self._confirmed is desired:
            this_round.reason = f"restored: {change or self._round_status.problem}"
        else:
            this_round.reason = f"{desired.reason}; {change}" if change else desired.reason

    def _dequeue(self, desired: DesiredConfig) -> None:
        if self.desired is desired:
            self._is_queued = False

    async def _swap(self, config: ParsedConfig) -> None:
        self.swaps += await self._target.changes.swap(config.content)
        self._target.running.known.remember(config)

    async def _save(self, config: ParsedConfig, reason: str, *, is_new: bool) -> int:
        # A haproxy.cfg with a password must not be readable by all users, but HAProxy must still read it.
        # So its permissions can only be narrowed now, when a running HAProxy shows its user.
        await trio.to_thread.run_sync(self._target.file.passwords.hide_in_target)
        await self._target.running.known.save_as_good(config)
        return await self._on_applied(config, reason, is_new)

    def _reject(self, desired: DesiredConfig, reason: str, cause: Exception) -> float:
        """Record that `desired` does not work, and return the seconds until the next round."""
        attempts = 1
        if self.rejected is not None and self.rejected.content == desired.content:
            attempts += self.rejected.attempts
        delay = _backoff_after(cause, self._settings).delay(attempts)
        rejected = RejectedConfig(desired.content, reason, attempts, trio.current_time() + delay)
        self._state = replace(self._state, rejected=rejected)
        self._report(Blocker.REJECTED, reason)
        if self._requested_rollback is desired:
            self._requested_rollback = None
        extra = {"event": "lb.refused", "reason": reason, "digest": desired.config.digest}
        log.error("configuration rejected", extra={**extra, "retry_in": Seconds(delay), "attempt": attempts})
        # The next round adds the servers that have waited for the reload. Only a later one tries again.
        return min(delay, TIMEOUT_RETRY_DELAY)


def _backoff_after(cause: Exception, settings: ApplierSettings) -> Backoff:
    """Return the backoff for `cause`. A timeout or a full disk says nothing about the configuration."""
    if isinstance(cause, ValidationTimeoutError | ReloadTimeoutError):
        return Backoff(TIMEOUT_RETRY_DELAY, settings.max_retry_delay)
    if isinstance(cause, RejectedError | HAProxyError):
        return Backoff(settings.retry_delay, settings.max_retry_delay)
    return Backoff(TIMEOUT_RETRY_DELAY, settings.reconcile_interval)


def _check_ports(sockets: Sockets, present: bytes | None, desired: bytes) -> None:
    """Raise `RejectedError` if a new listener cannot be bound.

    Without this check, the reload would pause the existing listeners for two seconds and then fail.
    """
    if problem := find_unbindable(present, desired, master=sockets.existing_master()):
        raise RejectedError(problem)


def _count_changes(before: ParsedConfig, after: ParsedConfig) -> tuple[int, int, int]:
    """Return how many servers were added, were removed, and got another address."""
    old, new = before.addresses, after.addresses
    moved = sum(name in old and old[name] != address for name, address in new.items())
    return len(new.keys() - old.keys()), len(old.keys() - new.keys()), moved


def _log_applied(this_round: _Round, history_id: int, counts: tuple[int, int, int]) -> None:
    desired = this_round.desired
    added, removed, changed = counts
    extra = {
        "event": "lb.swap",
        "id": history_id,
        "path": "runtime" if this_round.reload_seconds is None else "reload",
        "added": added,
        "removed": removed,
        "changed": changed,
        "digest": desired.config.digest or content_hash(desired.content),
        "settle": Seconds(desired.settled_in),
        "reload": Seconds(this_round.reload_seconds or 0.0),
        "took": Seconds(trio.current_time() - this_round.started_at),
        "reason": this_round.reason,
    }
    log.info("configuration deployed", extra=extra)
