"""What gossip-lb knows about the HAProxy worker, stored next to haproxy.cfg so that it survives a restart.

``.lb.worker`` has the worker's identity, its configuration, and the server states that gossip-lb has set.
``.lb.manual`` has the server states that an operator has set. `lb.haproxy.sync.worker_trust` and
`lb.haproxy.sync.admin_states` explain how these facts are used.
"""

import logging
import os
import time
from contextlib import suppress
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gossip.system.kernel_files import read_file, start_ticks
from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.files.config_file import ConfigFile, content_hash
from lb.policy.view import ServerName, WorkerIdentity
from lb.state_files.directory import SwapError
from lb.state_files.state_file import StateFile

log = logging.getLogger("lb")

RECORD_NAME = ".lb.worker"
MANUAL_NAME = ".lb.manual"
MAX_STATES = 1000
"""How many servers that HAProxy no longer has are remembered with their states. The newest are kept."""
PROCESS_NAME = "haproxy"
START_MARGIN = 2.0
"""Seconds by which a worker's start must follow a change of haproxy.cfg to prove that the worker has read the
change. HAProxy reports its start time in whole seconds."""
States = tuple[tuple[ServerName, AdminState], ...]


class WorkerRecord(Struct, frozen=True):
    """The last trusted worker, and the states of its servers. The field names are a stored format."""

    worker: WorkerIdentity | None = None
    content: str = ""  # the SHA-256 of the configuration that it runs
    drained: tuple[ServerName, ...] = ()  # by gossip-lb
    coming: str = ""  # the SHA-256 of the configuration that a runtime update is changing it to
    retired: tuple[ServerName, ...] = ()  # removed from the configuration, but not deleted yet
    seen: WorkerIdentity | None = None  # the last worker that had all the states in `manual`
    manual: States = ()  # set by an operator, also for servers that HAProxy no longer has
    in_transition: tuple[ServerName, ...] = ()  # being added or deleted, so their MAINT state is gossip-lb's
    disabled: tuple[ServerName, ...] = ()  # put into maintenance by gossip-lb, for a hold

    def trusts(self, worker: WorkerIdentity | None, content: bytes) -> bool:
        """Return whether the record says that `worker` runs `content`."""
        is_same = worker is not None and worker == self.worker
        return is_same and content_hash(content) in (self.content, self.coming)


def read_record(file: ConfigFile) -> WorkerRecord:
    """Return the stored record. If it cannot be read, return an empty record, which trusts no worker."""
    try:
        record = StateFile(file.files, RECORD_NAME, WorkerRecord).load() or WorkerRecord()
    except SwapError as error:
        log.warning("cannot read the worker record", extra={"reason": str(error)})
        record = WorkerRecord()
    try:
        return replace(record, manual=StateFile(file.files, MANUAL_NAME, States).load() or ())
    except SwapError as error:
        log.warning("cannot read the states that a person set", extra={"reason": str(error)})
        return record


def write_record(file: ConfigFile, record: WorkerRecord) -> None:
    """Store `record` next to haproxy.cfg.

    Raises:
        SwapError: the record cannot be written.
    """
    manual, stored = StateFile(file.files, MANUAL_NAME, States), None
    with suppress(SwapError):  # a damaged file is replaced
        stored = manual.load() or ()
    if record.manual != stored:
        try:
            manual.save(record.manual)
        except SwapError as error:
            log.warning("cannot keep the states that a person set", extra={"reason": str(error)})
    StateFile(file.files, RECORD_NAME, WorkerRecord).save(replace(record, manual=()))


def has_read(worker: WorkerIdentity, content: bytes, file: ConfigFile) -> bool:
    """Return whether `worker` was started after haproxy.cfg last changed, and the file has `content`."""
    try:
        changed = file.target.stat().st_ctime
        return worker.started > changed + START_MARGIN and file.read() == content
    except (OSError, SwapError):
        return False


def first_worker_has_read(master: int, content: bytes, file: ConfigFile) -> bool:
    """Return whether the process `master` was started after haproxy.cfg got its current `content`."""
    try:
        return started_after_change(master, file.target) and file.read() == content
    except SwapError:
        return False


def started_after_change(master: int, target: Path) -> bool:
    """Return whether the process `master` was started after `target` was last changed.

    Return False if that is unknown, because the process is in another namespace or is not HAProxy.
    """
    ticks = start_ticks(master)
    if ticks is None or read_file(f"/proc/{master}/comm").strip() != PROCESS_NAME:
        return False
    try:
        changed = target.stat().st_ctime
    except OSError:
        return False
    # A tick is 10 ms, and HAProxy does not read its configuration within its first tick.
    since_boot = (ticks + 1) / os.sysconf("SC_CLK_TCK")
    started = time.time() - time.clock_gettime(time.CLOCK_BOOTTIME) + since_boot
    return started > changed
