"""Decides the next step towards the desired configuration. This module does no I/O.

`next_action` gets one `Observation` of haproxy.cfg and the running worker, and returns one action. The first
rule that applies wins:

1. A reload has just failed: `Rollback` to the last configuration that worked.
2. haproxy.cfg cannot be read, or a manual edit must be kept: `Wait`.
3. haproxy.cfg and the worker both match: `Confirm`. But if certificate files have changed, first
   `CheckCertificates`. If HAProxy accepts the files, continue with rule 5 to reload it.
4. Runtime API commands can add, move or remove servers: `UpdateServers`. This step never waits, so new
   servers get traffic even while HAProxy rejects the file or a reload is delayed.
5. The operator is editing haproxy.cfg, or this configuration was rejected a moment ago: `Wait`.
6. haproxy.cfg differs: `WriteFile`. The file never waits for the reload, because another process may reload
   HAProxy at any time.
7. The worker lacks only renewed certificates from gossip-lb's own crt-list: `Renewal`.
8. The worker is only slow, the last reload was too recent, or too many old workers are still busy: `Wait`.
9. Otherwise: `Reload`.
"""

import math

from msgspec import Struct

from lb.haproxy.files.edit_backup import OnForeignEdit
from lb.haproxy.sync.change_detector import ChangeKind, ExternalChange
from lb.haproxy.sync.renewal import Renewal
from lb.haproxy.sync.running_config import Mismatch, MismatchKind
from lb.haproxy.sync.runtime_update import Mode, ServerUpdate
from lb.haproxy.sync.status import Blocker

MAX_UPDATES = 2
"""Runtime updates for one desired configuration in a row. If the worker still differs, it is reloaded."""
TIMEOUT_RETRY_DELAY = 1.0
"""Seconds until a step that has timed out is repeated. A timeout says nothing about the configuration."""
OLD_WORKERS_POLL_INTERVAL = 0.5
NEW_SERVERS_TIMEOUT = 2.0
"""Longest wait for old workers, in seconds, if new servers or certificates need the reload."""


class ApplierSettings(Struct, frozen=True, kw_only=True):
    """How long configuration changes may wait, in seconds, and how they are applied."""

    min_reload_interval: float = 5.0
    max_old_workers: int = 4
    max_old_workers_wait: float = 30.0
    reconcile_interval: float = 30.0
    retry_delay: float = 60.0
    max_retry_delay: float = 600.0
    on_foreign_edit: OnForeignEdit = OnForeignEdit.RESTORE
    mode: Mode = Mode.AUTO


class Observation(Struct, frozen=True, kw_only=True):
    """haproxy.cfg and the running worker at one moment, compared with the desired configuration."""

    now: float
    file: bytes | None  # None if there is no file
    external_change: ExternalChange | None = None
    mismatch: Mismatch | None = None  # None if the worker is known to run the desired configuration
    update: ServerUpdate | None = None  # what Runtime API commands can achieve; None if nothing
    renewal: Renewal | None = None  # set if the worker needs nothing else
    new_certificates: str | None = None  # the digest of certificate files that the worker has not loaded
    has_certificate_writer: bool = False  # a reload would read a half-written certificate file
    old_workers: int = 0
    lacks_servers: bool = False  # some desired servers get no requests until a reload


class RejectedConfig(Struct, frozen=True):
    """A configuration that did not work. It is not tried again before `retry_at`."""

    content: bytes
    reason: str
    attempts: int
    retry_at: float


class CertificateCheck(Struct, frozen=True):
    """The result of validating the certificate files that have `digest`. `problem` is "" if they work."""

    digest: str
    problem: str
    checked_at: float


class ApplierState(Struct, frozen=True, kw_only=True):
    """What earlier actions have left behind."""

    rejected: RejectedConfig | None = None
    certificate_check: CertificateCheck | None = None
    needs_rollback: bool = False
    reloaded_at: float = -math.inf
    crowded_since: float | None = None  # since when a reload has been waiting for old workers
    updates: int = 0  # runtime updates in the current round


class Wait(Struct, frozen=True):
    """Do nothing for at most `seconds`."""

    blocker: Blocker
    seconds: float


class Confirm(Struct, frozen=True):
    """Record that HAProxy runs the desired configuration."""


class UpdateServers(Struct, frozen=True):
    """Change the worker's servers through the Runtime API."""

    update: ServerUpdate


class WriteFile(Struct, frozen=True):
    """Validate the desired configuration, and replace haproxy.cfg with it."""

    needs_reload: bool


class CheckCertificates(Struct, frozen=True):
    """Have HAProxy validate the configuration with the changed certificate files, which have `digest`."""

    digest: str


class Reload(Struct, frozen=True):
    """Reload HAProxy, and verify that the new worker runs the desired configuration."""


class Rollback(Struct, frozen=True):
    """Restore the last configuration that worked."""


Action = Wait | Confirm | UpdateServers | WriteFile | CheckCertificates | Renewal | Reload | Rollback


def next_action(
    desired: bytes, observed: Observation, state: ApplierState, settings: ApplierSettings
) -> Action:
    """Return the next step that brings haproxy.cfg and the worker closer to `desired`."""
    if state.needs_rollback:
        return Rollback()
    if blocker := _blocking_change(observed.external_change, settings):
        return Wait(blocker, settings.reconcile_interval)
    if observed.file == desired and observed.mismatch is None:
        if action := _certificate_action(observed, state.certificate_check, settings):
            return action
    elif (
        observed.update is not None and not observed.update.is_done and state.updates < _max_updates(observed)
    ):
        return UpdateServers(observed.update)
    wait = _write_delay(desired, observed, state, settings)
    if observed.file != desired:
        return wait or WriteFile(needs_reload=observed.mismatch is not None)
    return wait or observed.renewal or _reload_delay(observed, state, settings) or Reload()


def _certificate_action(
    observed: Observation, check: CertificateCheck | None, settings: ApplierSettings
) -> Confirm | CheckCertificates | None:
    """Return the action for a worker that runs the desired configuration, or None if it needs a reload."""
    if observed.new_certificates is None:
        return Confirm()
    if check is None or check.digest != observed.new_certificates:
        return CheckCertificates(observed.new_certificates)
    if not check.problem:
        return None
    # The cause may be elsewhere, such as a validation that timed out.
    is_due = observed.now >= check.checked_at + settings.retry_delay
    return CheckCertificates(check.digest) if is_due else Confirm()


def _blocking_change(change: ExternalChange | None, settings: ApplierSettings) -> Blocker | None:
    if change is None or change.kind is ChangeKind.USER_EDIT:
        return None
    if change.kind is ChangeKind.UNREADABLE:
        return Blocker.UNREADABLE_FILE
    return Blocker.EXTERNAL_CHANGE if settings.on_foreign_edit is OnForeignEdit.HOLD else None


def _max_updates(observed: Observation) -> int:
    """Return 1 for a worker that is not trusted: what it runs is unknown, so its update never looks done."""
    return MAX_UPDATES if observed.update is not None and observed.update.is_trusted else 1


def _write_delay(
    desired: bytes, observed: Observation, state: ApplierState, settings: ApplierSettings
) -> Wait | None:
    if observed.external_change is not None and observed.external_change.kind is ChangeKind.USER_EDIT:
        return Wait(Blocker.USER_EDIT, settings.reconcile_interval)
    rejected = state.rejected
    if rejected is not None and rejected.content == desired and observed.now < rejected.retry_at:
        return Wait(Blocker.REJECTED, min(rejected.retry_at - observed.now, settings.reconcile_interval))
    return None


def _reload_delay(observed: Observation, state: ApplierState, settings: ApplierSettings) -> Wait | None:
    if observed.mismatch is not None and observed.mismatch.kind is MismatchKind.SLOW_RESPONSE:
        return Wait(Blocker.SLOW_WORKER, TIMEOUT_RETRY_DELAY)
    if observed.has_certificate_writer:
        return Wait(Blocker.CERTIFICATE_WRITER, TIMEOUT_RETRY_DELAY)
    remaining = state.reloaded_at + settings.min_reload_interval - observed.now
    if observed.old_workers >= settings.max_old_workers:
        waited = 0.0 if state.crowded_since is None else observed.now - state.crowded_since
        # A WebSocket can keep an old worker for hours.
        is_urgent = observed.lacks_servers or observed.new_certificates is not None
        timeout = NEW_SERVERS_TIMEOUT if is_urgent else math.inf
        if waited < min(timeout, settings.max_old_workers_wait):
            return Wait(Blocker.OLD_WORKERS, max(remaining, OLD_WORKERS_POLL_INTERVAL))
    return Wait(Blocker.RECENT_RELOAD, remaining) if remaining > 0 else None
