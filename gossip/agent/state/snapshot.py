"""Maintains the snapshot file, from which the agent's next run rejoins the cluster (docs/protocol 5.13).

Changes are appended twice a second in a thread, so a slow or full disk does not delay gossip. When the file
has grown too large, it is compacted by rewriting it.

The agent can run without a snapshot. A write error, at startup or later, is logged and the write is retried.
Only a path that is clearly a configuration mistake prevents the agent from starting.

Appended lines are synced to disk only after a leave and at shutdown, and a compacted file is always synced.
After a crash, the last lines may therefore be missing. An incomplete last line is truncated at the next
start.
"""

import errno
import fcntl
import logging
import os
import stat
from collections.abc import Callable, Sequence
from pathlib import Path

import trio

from gossip.agent.state.snapshot_format import (
    LEAVE,
    Clocks,
    NotASnapshotError,
    SnapshotContent,
    clock_records,
    gone_record,
    member_record,
    read_snapshot,
    whole_snapshot,
)
from gossip.agent.state.user_file import update_file
from gossip.errors import ConfigError, StartError, os_reason, path_error
from gossip.serf.effects import (
    Effect,
    MemberFailed,
    MemberJoined,
    MemberLeaving,
    MemberLeft,
    MemberReaped,
    MemberUpdated,
)
from gossip.serf.node import SerfNode
from gossip.serf.saved_state import KnownPeer
from gossip.serving.close_on_fork import close_on_fork
from gossip.settings.duration import Seconds
from gossip.system.links import open_file, real_path
from gossip.system.safe_read import open_without_blocking
from gossip.wire.address import Address

FLUSH_INTERVAL = 0.5
"""Seconds from a change to its write, so that changes are written together."""
CLOCK_INTERVAL = 30.0
"""Maximum seconds between two checks. A message that causes no event may still advance a Lamport clock."""
MIN_REPLACED_BYTES = 128 * 1024
"""A file smaller than this is never compacted. Serf uses the same value."""
BYTES_PER_MEMBER = 256
"""Bytes per member above which the file is compacted: twice the size of a record, as in Serf."""
MAX_SNAPSHOT_BYTES = 16 * 1024 * 1024
"""Maximum bytes to read from the end of a file, where the latest records are.

The file of a full member table grows to 8 MiB.
"""
REWRITE_INTERVAL = 30.0
"""Seconds until the next attempt to replace a file that could not be written."""
LAST_FLUSH_TIMEOUT = 2.0
"""Seconds that the agent waits for the disk when it stops."""
FILE_MODE = 0o644
NOT_WRITABLE = frozenset(
    (
        errno.EACCES,
        errno.EPERM,
        errno.EROFS,
        errno.ENOSPC,
        errno.EDQUOT,
        errno.EIO,
        errno.EMFILE,
        errno.ENFILE,
    )
)
"""Errors that may be temporary, or that an operator may fix while the agent runs."""

_Writer = Callable[[bytes], None]
_RECORDED = MemberJoined | MemberUpdated | MemberFailed | MemberLeft
log = logging.getLogger("gossip.agent")


class SnapshotFile:
    """One agent's snapshot file. It is locked, so that a second agent cannot write to it."""

    def __init__(
        self, path: Path, fd: int | None, snapshot: SnapshotContent, me: str, problem: str = ""
    ) -> None:
        """Continue `snapshot` in the locked file `fd`. `problem` says why it is not writable yet, if so."""
        self.snapshot = snapshot
        self._path = path
        self._fd = fd
        self._me = me
        self._size = 0 if fd is None else os.fstat(fd).st_size
        self._mode = FILE_MODE if fd is None else stat.S_IMODE(os.fstat(fd).st_mode)
        self._clocks: Clocks = snapshot.clocks
        self._changes: dict[str, bytes] = {}  # each member's latest record
        self._is_leaving = False
        self._leave_is_recorded = False
        self._unseen: tuple[KnownPeer, ...] = snapshot.alive + snapshot.failed
        self._must_rewrite = bool(problem)
        self._rewrite_at = trio.current_time() + REWRITE_INTERVAL if problem else 0.0
        self._is_broken = False
        self._has_news = trio.Event()
        if problem:
            self._log_write_error(problem)
        close_on_fork(self)

    def observe(self, effects: Sequence[Effect], _now: float) -> None:
        """Record the changes of members; see `gossip.agent.node.driver.Observer`."""
        self._has_news.set()
        for effect in effects:
            if self._is_leaving:
                return  # during our own leave, the other members appear to leave one by one
            if isinstance(effect, MemberLeaving):
                self._is_leaving |= effect.member.name == self._me
            elif isinstance(effect, _RECORDED):
                self._changes[effect.member.name] = member_record(effect.member)
            elif isinstance(effect, MemberReaped):
                self._changes[effect.member.name] = gone_record(effect.member.name)

    async def run(self, node: SerfNode) -> None:
        """Write the changes of `node` until cancelled, and then flush the remaining changes."""
        self._drop_former_names(node.members()[0].address)
        # A cancelled flush would lose its lines, so the writing task ends by itself, or at its deadline.
        stopped, writing = trio.Event(), trio.CancelScope(shield=True)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._write_until, stopped, node, writing)
            try:
                await trio.sleep_forever()
            finally:
                writing.deadline = trio.current_time() + LAST_FLUSH_TIMEOUT
                stopped.set()
                self._has_news.set()

    def close(self) -> None:
        """Release the file for another agent."""
        if self._fd is not None:
            fd, self._fd = self._fd, None
            os.close(fd)

    def fileno(self) -> int:
        """Return the descriptor that holds the lock, or -1."""
        return -1 if self._fd is None else self._fd

    # --- writing ------------------------------------------------------------------------------------------

    async def _write_until(self, stopped: trio.Event, node: SerfNode, scope: trio.CancelScope) -> None:
        """Flush the changes of `node` inside `scope`, until `stopped` is set, and then once more."""
        with scope:
            while not stopped.is_set():
                self._has_news = trio.Event()
                await self._flush(node)
                with trio.move_on_after(0 if self._must_rewrite else CLOCK_INTERVAL):
                    await self._has_news.wait()
                with trio.move_on_after(FLUSH_INTERVAL):
                    await stopped.wait()
            await self._flush(node, last=True)
        if scope.cancelled_caught:
            log.error("snapshot incomplete: the disk is too slow", extra={"file": self._path})

    async def _flush(self, node: SerfNode, *, last: bool = False) -> None:
        """Append the pending changes, or replace the file if it is too large or a write has failed."""
        lines = self._take_lines(node)
        leaves = lines.endswith(LEAVE + b"\n")
        if not lines and not (last or self._must_rewrite):
            return
        members = node.members()
        self._unseen = self._still_unseen(node)
        max_bytes = max(MIN_REPLACED_BYTES, BYTES_PER_MEMBER * (len(members) + len(self._unseen)))
        if self._must_rewrite or self._size + len(lines) > max_bytes:
            if trio.current_time() < self._rewrite_at and not last:
                return
            lines = whole_snapshot(members, self._unseen, self._clocks)
            await self._write(self._replace, lines + (LEAVE + b"\n" if self._is_leaving else b""))
        else:
            is_written = await self._write(lambda text: self._append(text, durable=last or leaves), lines)
            if last and not is_written:
                await self._flush(node, last=True)

    def _drop_former_names(self, here: Address) -> None:
        """Forget other names at this agent's address. They are names that it used in a previous run."""
        former = {peer.name for peer in self._unseen if peer.address == here} - {self._me}
        self._unseen = tuple(peer for peer in self._unseen if peer.name not in former)
        self._changes = {name: gone_record(name) for name in former} | self._changes

    def _still_unseen(self, node: SerfNode) -> tuple[KnownPeer, ...]:
        """Return the members of the previous run that have not been seen in this run and may still return.

        The node tries to reconnect to only a limited number of them. Until one responds, the file keeps them
        all.
        """
        unseen = tuple(peer for peer in self._unseen if node.member(peer.name) is None)
        if not unseen or node.count_alive() == 1:
            return unseen
        reconnecting = {peer.name for peer in node.saved_state().failed}
        return tuple(peer for peer in unseen if peer.name in reconnecting)

    def _take_lines(self, node: SerfNode) -> bytes:
        clocks = node.clocks
        lines = [*self._changes.values(), clock_records(self._clocks, clocks)]
        if self._is_leaving and not self._leave_is_recorded:
            self._leave_is_recorded = True
            lines.append(LEAVE + b"\n")
        self._changes.clear()
        self._clocks = clocks
        return b"".join(lines)

    async def _write(self, writer: _Writer, text: bytes) -> bool:
        """Write in a thread. On failure, log the error once, schedule a rewrite and return False."""
        try:
            await trio.to_thread.run_sync(writer, text, abandon_on_cancel=True)
        except OSError as error:
            self._must_rewrite = True
            self._rewrite_at = trio.current_time() + REWRITE_INTERVAL
            self._log_write_error(os_reason(error))
            return False
        if self._is_broken:
            log.info("snapshot written again", extra={"file": self._path})
        self._is_broken = False
        return True

    def _log_write_error(self, reason: str) -> None:
        if not self._is_broken:
            log.warning(
                "cannot write the snapshot: retrying",
                extra={"file": self._path, "reason": reason, "after": Seconds(REWRITE_INTERVAL)},
            )
        self._is_broken = True

    def _append(self, text: bytes, *, durable: bool) -> None:
        if self._fd is None or not _is_at(self._fd, self._path):
            raise OSError(errno.ESTALE, "it was moved, or removed")
        if os.fstat(self._fd).st_size < self._size:
            raise OSError(errno.ESTALE, "it was cut off")
        written = os.write(self._fd, text) if text else 0
        self._size += written
        if written < len(text):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        if durable:
            os.fsync(self._fd)

    def _replace(self, text: bytes) -> None:
        if self._path.is_symlink():  # the start has resolved the user's links, so do not follow this one
            self._path.unlink()
        update_file(self._path, text, padding=b"\0", new_mode=self._mode)
        if self._fd is None or not _is_at(self._fd, self._path):  # a file written in place is still locked
            fd = _open_locked(self._path)
            self.close()
            self._fd = fd
        self._size = len(text)
        self._must_rewrite = False


def open_snapshot(path: Path, me: str, *, rejoin: bool) -> SnapshotFile:
    """Open, lock and read the snapshot of the member `me`, or create one.

    An incomplete last line is truncated.

    Raises:
        ConfigError: the file is not a snapshot, or the path is unusable.
        StartError: another agent is using the file.
    """
    try:
        path = real_path(path)  # for a symlink, replace the target and not the link
    except OSError as error:
        raise ConfigError(f"cannot use snapshot {path}: {os_reason(error)}") from None
    fd, problem = None, ""
    try:
        fd = _open_locked(path)
    except BlockingIOError:
        raise StartError(f"cannot use snapshot {path}: another agent writes to it") from None
    except OSError as error:
        if error.errno not in NOT_WRITABLE:
            raise path_error(f"cannot use snapshot {path}: {os_reason(error)}", error) from None
        problem = os_reason(error)
    try:
        text = _read(path)
        snapshot = read_snapshot(text, rejoin=rejoin)
    except NotASnapshotError as error:
        if fd is not None:
            os.close(fd)
        raise ConfigError(f"cannot use snapshot {path}: not a snapshot of Serf or gossip, {error}") from None
    if fd is not None:
        problem = _truncate(fd, len(text) - snapshot.length)
    if snapshot.skipped:
        log.warning("snapshot has invalid lines", extra={"file": path, "lines": snapshot.skipped})
    return SnapshotFile(path, fd, snapshot, me, problem)


def _open_locked(path: Path) -> int:
    """Open a regular file for appending, and lock it."""
    fd = open_file(path, os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_NONBLOCK, FILE_MODE)
    try:
        _verify_regular(fd)
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BaseException:
        os.close(fd)
        raise
    return fd


def _verify_regular(fd: int) -> None:
    if not stat.S_ISREG(os.fstat(fd).st_mode):
        raise OSError(errno.EINVAL, "not a regular file")


def _read(path: Path) -> bytes:
    """Return the end of the file, starting at a line boundary. Return b"" if the file is unreadable."""
    try:
        with open_without_blocking(path, open_file) as file:
            _verify_regular(file.fileno())
            skipped = max(0, os.fstat(file.fileno()).st_size - MAX_SNAPSHOT_BYTES)
            text = os.pread(file.fileno(), MAX_SNAPSHOT_BYTES, skipped)
    except OSError:
        return b""
    return text.partition(b"\n")[2] if skipped else text


def _truncate(fd: int, surplus: int) -> str:
    """Truncate `surplus` bytes from the end of the file. Return "" on success, or the reason for failure."""
    try:
        if surplus:
            os.ftruncate(fd, os.fstat(fd).st_size - surplus)
    except OSError as error:
        return os_reason(error)
    return ""


def _is_at(fd: int, path: Path) -> bool:
    try:
        return os.path.samestat(path.lstat(), os.fstat(fd))
    except OSError:
        return False
