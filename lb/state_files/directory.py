"""The directory of haproxy.cfg, locked and accessed through a file descriptor.

A path can be redirected while the program runs, but a descriptor cannot. Every file is therefore opened
relative to the descriptor, and never through a symbolic link. Before anything is written, `Directory.check`
verifies that the path still leads to the locked directory.
"""

import ctypes
import os
import stat
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from secrets import token_hex

from gossip.errors import ConfigError, GossipError, StartError, path_error
from gossip.system.atomic_file import fill_file
from gossip.system.safe_read import open_without_blocking
from lb.state_files.lock import DirectoryLock

FDINFO = Path("/proc/self/fdinfo")
TEMP_PREFIX = ".lb."
TEMP_SUFFIX = ".tmp"
RENAME_NOREPLACE, RENAME_EXCHANGE = 1, 2
_renameat2 = getattr(ctypes.CDLL(None), "renameat2", lambda *_: -1)  # older versions of musl lack it


class SwapError(GossipError):
    """A file operation failed. The file is complete: it has either the old or the new content."""


class Directory:
    """A lockable directory. Before `hold` and after `release`, file names are resolved through its path.

    `set_permissions` receives the descriptor, the future name and the content of each file that is written.
    By default, only this user can read the file.
    """

    __slots__ = ("_checking", "_fd", "_lock", "_set_permissions", "path")

    def __init__(self, path: Path, set_permissions: Callable[[int, str, bytes], None] | None = None) -> None:
        self.path = path
        self._set_permissions = set_permissions
        self._lock = DirectoryLock(path)
        self._fd: int | None = None
        self._checking = threading.Lock()

    def hold(self) -> None:
        """Lock the directory and open it.

        Raises:
            ConfigError: another process holds the lock, or the directory cannot be opened.
            StartError: a temporary condition, such as a full disk or too many open files.
        """
        self._lock.acquire()
        try:
            self._fd = self._open_directory()
        except (ConfigError, StartError):
            self._lock.release()
            raise

    def release(self) -> None:
        """Release the lock."""
        if self._fd is not None:
            os.close(self._fd)
            self._fd = None
        self._lock.release()

    def check(self) -> None:
        """Verify that the path still leads to the locked directory.

        If the directory was deleted and recreated, the new directory is locked instead. A symbolic link in
        its place is not followed, because whoever created the link would choose which file gossip-lb writes.

        Raises:
            SwapError: the path is missing, has become a symbolic link, or cannot be locked again.
        """
        with self._checking:
            if self._fd is None:
                return
            held = os.fstat(self._fd)
            try:
                found = self.path.lstat()
            except OSError as error:
                raise SwapError(f"cannot use {self.path}: {error.strerror}") from error
            if (held.st_dev, held.st_ino) == (found.st_dev, found.st_ino):
                return
            if Path(os.path.realpath(self.path)) != self.path:
                raise SwapError(f"{self.path} was replaced by a symbolic link: nothing is written")
            self._hold_recreated(self._fd)

    def open(self, name: str, flags: int, mode: int = 0) -> int:
        """Open a file like `os.open`, but without following a symbolic link."""
        return os.open(self._at(name), flags | os.O_NOFOLLOW | os.O_CLOEXEC, mode, dir_fd=self._fd)

    def read(self, name: str, limit: int) -> bytes | None:
        """Return the content of a file, or None if it does not exist.

        Raises:
            SwapError: the file cannot be read or is larger than `limit` bytes.
        """
        path = self.path / name
        try:
            with open_without_blocking(name, self.open) as source:
                if not stat.S_ISREG(os.fstat(source.fileno()).st_mode):
                    raise SwapError(f"cannot read {path}: it is not a regular file")
                content = source.read(limit + 1)
        except FileNotFoundError:
            return None
        except OSError as error:
            raise SwapError(f"cannot read {path}: {error.strerror}") from error
        if len(content) > limit:
            raise SwapError(f"{path} is larger than the limit of {limit} bytes")
        return content

    def write(self, name: str, content: bytes) -> None:
        """Create or replace a file atomically.

        Raises:
            SwapError: the file cannot be written. The previous version is kept.
        """
        with self.candidate(name, content) as candidate:
            try:
                self.rename(candidate.name, name)
            except OSError as error:
                raise SwapError(f"cannot write {self.path / name}: {error.strerror}") from error

    @contextmanager
    def candidate(self, name: str, content: bytes) -> Iterator[Path]:
        """Yield a temporary file with `content`, to be renamed to `name`. Delete it if it is not renamed.

        Raises:
            SwapError: the temporary file cannot be written.
        """
        self.check()
        path = self.path / f"{TEMP_PREFIX}{token_hex(8)}{TEMP_SUFFIX}"
        try:
            fd = self.open(path.name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        except OSError as error:
            raise SwapError(f"cannot create a candidate in {self.path}: {error.strerror}") from error
        set_permissions = partial(self._set_permissions, fd, name, content) if self._set_permissions else None
        try:
            try:
                fill_file(fd, content, set_permissions, durable=True)
            except OSError as error:
                raise SwapError(f"cannot write the candidate {path}: {error.strerror}") from error
            yield path
        finally:
            self.unlink(path.name)

    def remove_candidates(self) -> None:
        """Delete the candidates that a killed process has left. The directory must be locked."""
        with suppress(SwapError):  # leftover candidates are harmless
            for name in self.names():
                if name.startswith(TEMP_PREFIX) and name.endswith(TEMP_SUFFIX):
                    self.unlink(name)

    def move_to(self, other: "Directory") -> None:
        """Release this directory, and take over the path and the lock of `other`."""
        with self._checking:
            self.release()
            self.path, self._fd, self._lock = other.path, other._fd, other._lock

    def is_mount_point(self, name: str) -> bool:
        """Return whether the file is a mount point, which a rename cannot replace.

        Comparing device numbers is not enough. A bind mount can have the same device as the directory, and on
        some overlay file systems an ordinary file has a different device.
        """
        if self._fd is None:
            return False
        file = self.open(name, os.O_PATH)
        try:
            return _mount_id(file) != _mount_id(self._fd)
        finally:
            os.close(file)

    def rename(self, source: str, target: str, *, sync: bool = True) -> None:
        """Rename a file over another file. With `sync`, the rename survives a power failure."""
        os.replace(self._at(source), self._at(target), src_dir_fd=self._fd, dst_dir_fd=self._fd)
        if sync:
            self.sync()

    def exchange(self, source: str, target: str) -> bool:
        """Rename `source` to `target`, and any old `target` to `source`. Return False if that fails."""
        rename = partial(_renameat2, self._fd, os.fsencode(source), self._fd, os.fsencode(target))
        return self._fd is not None and any(rename(flag) == 0 for flag in (RENAME_NOREPLACE, RENAME_EXCHANGE))

    def link(self, source: str, target: str) -> None:
        """Create a hard link. Unlike `rename`, this never replaces an existing file."""
        os.link(self._at(source), self._at(target), src_dir_fd=self._fd, dst_dir_fd=self._fd)
        self.sync()

    def unlink(self, name: str) -> None:
        """Remove a file, if it exists and can be removed."""
        with suppress(OSError):
            os.unlink(self._at(name), dir_fd=self._fd)

    def names(self) -> list[str]:
        """Return the names of all files in the directory.

        Raises:
            SwapError: the directory cannot be listed.
        """
        try:
            with os.scandir(self.path if self._fd is None else self._fd) as entries:
                return [entry.name for entry in entries]
        except OSError as error:
            raise SwapError(f"cannot list {self.path}: {error.strerror}") from error

    def _hold_recreated(self, descriptor: int) -> None:
        """Lock the directory that is now at the path, and make `descriptor` refer to it."""
        lock = DirectoryLock(self.path)
        try:
            lock.acquire()
            fd = self._open_directory()
        except (ConfigError, StartError) as error:
            lock.release()
            raise SwapError(str(error)) from error
        os.dup2(fd, descriptor, inheritable=False)
        os.close(fd)
        self._lock.release()
        self._lock = lock

    def _open_directory(self) -> int:
        try:
            return os.open(self.path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
        except OSError as error:
            raise path_error(f"cannot open the directory {self.path}: {error.strerror}", error) from error

    def _at(self, name: str) -> str:
        return str(self.path / name) if self._fd is None else name

    def sync(self) -> None:
        """Make the names in the directory survive a power failure."""
        if self._fd is not None:
            os.fsync(self._fd)


def _mount_id(descriptor: int) -> str:
    """Return the mount ID of an open file, or "" if it is unknown."""
    with suppress(OSError):
        lines = (FDINFO / str(descriptor)).read_text("ascii").splitlines()
        return next((line for line in lines if line.startswith("mnt_id:")), "")
    return ""
