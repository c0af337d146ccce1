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
import signal
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import Generic, Self, TypeVar

import trio
from inotify_simple import Event, INotify, flags, masks

from gossip.system.safe_read import open_without_blocking

SAFETY_INTERVAL = 30.0
"""Maximum seconds of one wait. The kernel reports neither a new mount nor a write through a memory map."""
UNRELATED_EVENT_PAUSE = 0.5
"""Seconds to sleep after events for other entries, which a busy directory such as /tmp has all the time."""
MAX_LINKS = 40
"""Maximum number of symbolic links in one path, as in the kernel."""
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
_ENTRY_EVENTS = flags.ATTRIB | masks.MOVE | flags.CREATE | flags.DELETE
_ANY_NAME = "/"

_libc = ctypes.CDLL(None)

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
        self._inotify: INotify | None = None
        with suppress(OSError):  # the user's limit of inotify instances may have been reached
            self._inotify = INotify()
        self._entries: set[tuple[int, str]] = set()  # watch descriptors, with the names that matter
        self._is_reliable = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._inotify is not None:
            self._inotify.close()

    def follow(self, paths: Iterable[Path]) -> None:
        """Watch exactly `paths`. For a directory, that includes its entries. This method blocks."""
        if self._inotify is None:
            return
        before, self._entries = self._entries, set()
        self._is_reliable = True
        for path, name in dict.fromkeys(chain.from_iterable(map(_resolve, paths))):
            events = _ENTRY_EVENTS | flags.MASK_ADD | (flags.MODIFY if name == _ANY_NAME else 0)
            try:
                self._entries.add((self._inotify.add_watch(path, events), name))
                self._is_reliable &= _is_local(path)
            except (FileNotFoundError, NotADirectoryError):
                pass  # the parent's watch covers the path
            except OSError:
                self._is_reliable = False
        for unused in {watch for watch, _ in before} - {watch for watch, _ in self._entries}:
            with suppress(OSError):  # the kernel has removed the watch of a deleted file
                self._inotify.rm_watch(unused)

    async def wait(self, deadline: float = math.inf) -> None:
        """Wait until a path may have changed since the last wait, or until the Trio time `deadline`."""
        with trio.move_on_at(min(deadline, trio.current_time() + SAFETY_INTERVAL)):
            while self._inotify is not None and self._is_reliable:
                await trio.lowlevel.wait_readable(self._inotify)
                if any(map(self._is_related, self._inotify.read(timeout=0))):
                    return
                await trio.sleep(UNRELATED_EVENT_PAUSE)

    def _is_related(self, event: Event) -> bool:
        if event.mask & flags.Q_OVERFLOW:  # events were lost
            return True
        return (event.wd, event.name) in self._entries or (event.wd, _ANY_NAME) in self._entries


def _resolve(path: Path) -> Iterator[tuple[Path, str]]:
    """Yield each directory and name that the kernel looks up to resolve `path`, and then the result."""
    if "\0" in str(path):
        return
    current, remaining, links = Path("/"), list(reversed(path.absolute().parts)), 0
    while remaining and links <= MAX_LINKS:
        name = remaining.pop()
        if name.startswith("/") or name == "..":
            current = current.parent if name == ".." else Path("/")
            continue
        yield current, name
        try:
            remaining += reversed((current / name).readlink().parts)
            links += 1
        except OSError:  # usually: not a symbolic link
            current /= name
    yield current, _ANY_NAME


def _is_local(path: Path) -> bool:
    status = (ctypes.c_ulong * _STATFS_WORDS)()
    return _libc.statfs(bytes(path), status) == 0 and status[0] in _LOCAL_FILE_SYSTEMS
