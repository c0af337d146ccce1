"""Waits until files have changed and are no longer being written, without polling them while they are idle.

`WatchedFiles` compares the files, and reports a change once two polls agree. Between changes it sleeps in
`FileWatch`, which the kernel wakes (inotify(7)). An unnecessary wake-up only costs a poll.

A path can come to mean another file without any change to its current file: an editor renames a new file over
it, certbot replaces a symbolic link, or Kubernetes replaces a link to a directory above it. So every
directory entry that the path's resolution passes through is watched as well.

The kernel does not see what other hosts do on a network file system. There, and if a watch cannot be added,
`FileWatch.wait` returns at once, and the polls continue.
"""

import ctypes
import errno
import fcntl
import math
import os
import signal
import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import Generic, Self, TypeVar

import trio

from gossip.system.safe_read import open_without_blocking

SAFETY_INTERVAL = 30.0
"""Maximum seconds of one wait. The kernel reports neither a new mount nor a write through a memory map."""
UNRELATED_EVENT_PAUSE = 0.5
"""Seconds to sleep after events for other entries, which a busy directory such as /tmp has all the time."""
MAX_LINKS = 40
"""Maximum number of symbolic links in one path, as in the kernel."""
_READ_BYTES = 64 * 1024
_STATFS_WORDS = 32  # more than the size of ``struct statfs``, whose first word is the file system's type
_LOCAL_FILE_SYSTEMS = {
    0x9123683E: "btrfs",
    0xE0F5E1E2: "erofs",
    0xEF53: "ext4",
    0xF2F52010: "f2fs",
    0x794C7630: "overlay",
    0x858458F6: "ramfs",
    0x73717368: "squashfs",
    0x01021994: "tmpfs",
    0x58465342: "xfs",
    0x2FC12FC1: "zfs",
}
_IN_MODIFY, _IN_ATTRIB, _IN_MOVE, _IN_CREATE, _IN_DELETE = 0x2, 0x4, 0xC0, 0x100, 0x200
_IN_MASK_ADD = 0x2000_0000
_ENTRY_EVENTS = _IN_ATTRIB | _IN_MOVE | _IN_CREATE | _IN_DELETE
_EVENT = struct.Struct("iIII")
"""The fixed part of ``struct inotify_event``: watch descriptor, mask, cookie, and length of the name."""
_OVERFLOW = -1  # the watch descriptor of the event that says that events were lost
_ANY_NAME = b"/"

_libc = ctypes.CDLL(None, use_errno=True)

Stamps = dict[Path, tuple[int, ...]]
Fingerprint = TypeVar("Fingerprint")


def stamps_of(paths: Iterable[Path]) -> Stamps:
    """Return, for each path that exists, a value that changes with its content or permissions."""
    stamps: Stamps = {}
    for path in paths:
        with suppress(OSError, ValueError):
            status = path.stat()
            stamps[path] = status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns
    return stamps


def is_being_written(path: Path) -> bool:
    """Return whether a process has `path` open for writing. Return False if the kernel does not tell.

    The kernel refuses a read lease on such a file. Asking needs the file's owner or CAP_LEASE.
    """
    try:
        with open_without_blocking(path) as file:
            # A writer that arrives during the lease causes a signal. The default, SIGIO, would be fatal.
            fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)
            fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_RDLCK)
            fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_UNLCK)
    except OSError as error:
        return error.errno == errno.EAGAIN and _is_local(path)  # NFS refuses most leases
    return False


class WatchedFiles(Generic[Fingerprint]):
    """Reports changes of a set of files. Use it as a context manager, in one task.

    Each poll calls two functions in a thread. `paths` returns the files and directories to watch, which need
    not exist. `fingerprint` turns them into the value that is compared; usually it is `stamps_of`. Polls are
    at least `interval` seconds apart.
    """

    def __init__(
        self,
        paths: Callable[[], Sequence[Path]],
        fingerprint: Callable[[Sequence[Path]], Fingerprint],
        interval: float,
    ) -> None:
        self._paths = paths
        self._fingerprint = fingerprint
        self._interval = interval
        self._watch = FileWatch()
        self._latest: Fingerprint | None = None
        self._is_settled = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._watch.__exit__()

    async def poll(self) -> Fingerprint:
        """Return the current fingerprint."""
        found = await trio.to_thread.run_sync(self._inspect)
        self._latest, self._is_settled = found, found == self._latest
        return found

    async def settled_change(
        self,
        known: Fingerprint | None,
        deadline: float = math.inf,
        on_unsettled: Callable[[], None] = lambda: None,
    ) -> Fingerprint:
        """Return the next fingerprint that differs from `known`, and on which two polls agree.

        From the Trio time `deadline` on, `known` is returned too. `on_unsettled` is called as soon as a poll
        sees a change, while the files may still be written.
        """
        if self._latest is None:
            await self.poll()
        while True:
            await trio.sleep(self._interval)
            if self._is_settled and self._latest == known:
                # The watches are older than the last poll, so no change can be missed.
                await self._watch.wait(deadline)
            found = await self.poll()
            if not self._is_settled:
                on_unsettled()
            elif found != known or trio.current_time() >= deadline:
                return found

    def _inspect(self) -> Fingerprint:
        paths = self._paths()
        self._watch.follow(paths)
        return self._fingerprint(paths)


class FileWatch:
    """Watches a set of paths, which need not exist. Use it as a context manager, in one task."""

    def __init__(self) -> None:
        self._inotify: int = _libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)  # negative if that fails
        self._entries: set[tuple[int, bytes]] = set()  # watch descriptors, with the names that matter
        self._is_reliable = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._inotify >= 0:
            os.close(self._inotify)

    def follow(self, paths: Iterable[Path]) -> None:
        """Watch exactly `paths`. For a directory, that includes its entries. This method blocks."""
        before, self._entries = self._entries, set()
        self._is_reliable = self._inotify >= 0
        for entry in dict.fromkeys(chain.from_iterable(map(_resolve, paths))):
            self._add(*entry)
        for unused in {watch for watch, _ in before} - {watch for watch, _ in self._entries}:
            _libc.inotify_rm_watch(self._inotify, unused)

    async def wait(self, deadline: float = math.inf) -> None:
        """Wait until a path may have changed since the last wait, or until the Trio time `deadline`."""
        with trio.move_on_at(min(deadline, trio.current_time() + SAFETY_INTERVAL)):
            while self._is_reliable:
                await trio.lowlevel.wait_readable(self._inotify)
                if any(self._is_related(*event) for event in self._read_events()):
                    return
                await trio.sleep(UNRELATED_EVENT_PAUSE)

    def _add(self, path: Path, name: bytes) -> None:
        events = _ENTRY_EVENTS | _IN_MASK_ADD | (_IN_MODIFY if name == _ANY_NAME else 0)
        watch = _libc.inotify_add_watch(self._inotify, bytes(path), events)
        if watch >= 0:
            self._entries.add((watch, name))
            self._is_reliable &= _is_local(path)
        elif ctypes.get_errno() not in (errno.ENOENT, errno.ENOTDIR):  # the parent's watch covers these
            self._is_reliable = False

    def _read_events(self) -> Iterator[tuple[int, bytes]]:
        """Empty the kernel's queue, and yield the watch descriptor and the name of each event."""
        events, at = bytearray(), 0
        with suppress(BlockingIOError):
            while True:
                events += os.read(self._inotify, _READ_BYTES)
        while at < len(events):
            watch, _, _, length = _EVENT.unpack_from(events, at)
            at += _EVENT.size + length
            yield watch, bytes(events[at - length : at].rstrip(b"\0"))

    def _is_related(self, watch: int, name: bytes) -> bool:
        return watch == _OVERFLOW or not self._entries.isdisjoint(((watch, name), (watch, _ANY_NAME)))


def _resolve(path: Path) -> Iterator[tuple[Path, bytes]]:
    """Yield each directory and name that the kernel looks up to resolve `path`, and then the result."""
    if "\0" in str(path):
        return
    current, remaining, links = Path("/"), list(reversed(path.absolute().parts)), 0
    while remaining and links <= MAX_LINKS:
        name = remaining.pop()
        if name.startswith("/") or name == "..":
            current = current.parent if name == ".." else Path("/")
            continue
        yield current, os.fsencode(name)
        try:
            remaining += reversed((current / name).readlink().parts)
            links += 1
        except OSError:  # usually: not a symbolic link
            current /= name
    yield current, _ANY_NAME


def _is_local(path: Path) -> bool:
    status = (ctypes.c_ulong * _STATFS_WORDS)()
    return _libc.statfs(bytes(path), status) == 0 and status[0] in _LOCAL_FILE_SYSTEMS
