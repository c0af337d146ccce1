"""Which content a worker was made from, and who gave its servers their states: kept beside the file.

A digest in the worker's environment proves nothing: an edited file still has its old digest line. A worker is
trusted if a reload of ours made it while the file had this content, or if it was started after the last
change of the file. It is identified by its process id and the second of its start.
"""

import logging
import os
import time
from pathlib import Path

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from lb.haproxy.api.runtime import WorkerIdentity
from lb.haproxy.api.servers_state import AdminState
from lb.haproxy.config.parser import ServerName
from lb.haproxy.files.config_file import ConfigFile, content_digest
from lb.haproxy.files.directory import SwapError
from lb.state_files import DamagedError, decode

log = logging.getLogger("lb.deploy.manual_states")  # by which earlier versions are filtered

RECORD_NAME = ".lb.worker"
MANUAL_NAME = ".lb.manual"
MAX_STATES = 1000
"""Servers that HAProxy no longer has and whose states are remembered. Its present servers have no limit."""
PROCESS_NAME = "haproxy"
START_MARGIN = 2.0
"""Seconds between a change of the file and the start of a worker that has certainly read it: HAProxy tells
that start in whole seconds."""
States = tuple[tuple[ServerName, AdminState], ...]


class WorkerRecord(Struct, frozen=True):
    """The content of the last worker, and the states of its servers."""

    worker: WorkerIdentity | None = None
    content: str = ""  # sha256 of the file, in hex
    drained: tuple[ServerName, ...] = ()  # by us
    coming: str = ""  # the content to which commands are changing it
    retired: tuple[ServerName, ...] = ()  # no longer in the file, but perhaps with requests
    seen: WorkerIdentity | None = None  # the last one that had the states that a person set
    manual: States = ()  # set by a person, also of servers that left; in a file of its own
    in_transition: tuple[ServerName, ...] = ()  # being added or deleted, so their MAINT state is ours

    def is_about(self, worker: WorkerIdentity | None, content: bytes) -> bool:
        """Return whether this worker was made from this content."""
        is_same = worker is not None and worker == self.worker
        return is_same and content_digest(content) in (self.content, self.coming)


def read_record(file: ConfigFile) -> WorkerRecord:
    """Return the last record; if it cannot be read, an empty one, which trusts no worker."""
    try:
        content = file.read_beside(RECORD_NAME)
        record = WorkerRecord() if content is None else decode(content, WorkerRecord)
    except (SwapError, DamagedError) as error:
        log.warning("cannot read the worker record", extra={"reason": str(error)})
        record = WorkerRecord()
    try:
        content = file.read_beside(MANUAL_NAME)
        return replace(record, manual=() if content is None else decode(content, States))
    except (SwapError, DamagedError) as error:
        log.warning("cannot read the states that a person set", extra={"reason": str(error)})
        return record


def write_record(file: ConfigFile, record: WorkerRecord) -> None:
    """Write `record` beside the file.

    Raises:
        SwapError: it could not be written.
    """
    manual = msgspec.json.encode(record.manual)
    if manual != (file.read_beside(MANUAL_NAME) or b"[]"):
        try:
            file.write_beside(MANUAL_NAME, manual)
        except SwapError as error:
            log.warning("cannot keep the states that a person set", extra={"reason": str(error)})
    kept = replace(record, manual=())
    file.write_beside(RECORD_NAME, msgspec.json.encode(kept) + b"\n")


def has_read(worker: WorkerIdentity, content: bytes, file: ConfigFile) -> bool:
    """Return whether `worker` was started after the file got this `content`, by whomever."""
    try:
        changed = file.target.stat().st_ctime
        return worker.started > changed + START_MARGIN and file.read() == content
    except (OSError, SwapError):
        return False


def started_after_change(master: int, target: Path) -> bool:
    """Return whether the process `master` was started after `target` was last changed.

    False if that cannot be determined: the process is in another namespace, or is not HAProxy.
    """
    try:
        name, _, rest = Path(f"/proc/{master}/stat").read_text("utf-8", "replace").rpartition(")")
        ticks = int(rest.split()[19])
        changed = target.stat().st_ctime
    except (OSError, ValueError, IndexError):
        return False
    # A tick is 10 ms; within the tick of its start, HAProxy is far from reading its file.
    since_boot = (ticks + 1) / os.sysconf("SC_CLK_TCK")
    started = time.time() - time.clock_gettime(time.CLOCK_BOOTTIME) + since_boot
    return name.partition("(")[2] == PROCESS_NAME and started > changed
