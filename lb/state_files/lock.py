"""A lock that allows only one gossip-lb per configuration directory.

Two processes that manage the same haproxy.cfg would keep overwriting each other's changes. The second process
must therefore exit at once, and report the PID of the first. The lock is held for the lifetime of the
process, and the kernel releases it however the process ends.
"""

import fcntl
import os
from contextlib import suppress
from pathlib import Path

from gossip.errors import ConfigError, path_error

LOCK_NAME = ".lb.lock"
MAX_PID_DIGITS = 20


class LockedError(ConfigError):
    """Another gossip-lb has locked the directory. `holder` is its PID, or "unknown"."""

    def __init__(self, reason: str, holder: str) -> None:
        super().__init__(reason)
        self.holder = holder


class DirectoryLock:
    """An exclusive `flock` on ``<directory>/.lb.lock``. The file contains the PID of the lock holder."""

    __slots__ = ("_fd", "path")

    def __init__(self, directory: Path) -> None:
        self.path = directory / LOCK_NAME
        self._fd: int | None = None

    def acquire(self) -> None:
        """Acquire the lock without waiting.

        Raises:
            LockedError: another process holds the lock.
            ConfigError: the lock file cannot be created or locked.
            StartError: a temporary condition, such as a full disk or too many open files.
        """
        try:
            fd = os.open(self.path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
        except OSError as error:
            text = f"cannot create the lock {self.path}: {error.strerror} (the directory must be writable)"
            raise path_error(text, error) from error
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            holder = _holder(fd)
            os.close(fd)
            raise LockedError(
                f"cannot lock {self.path}: process {holder} holds it (one gossip-lb per directory; "
                "stop it or choose another --config-path)",
                holder,
            ) from error
        except OSError as error:
            os.close(fd)
            raise path_error(f"cannot lock {self.path}: {error.strerror}", error) from error
        with suppress(OSError):  # the lock also works without the PID, for example on a full disk
            os.ftruncate(fd, 0)
            os.pwrite(fd, str(os.getpid()).encode(), 0)
        self._fd = fd

    def release(self) -> None:
        """Release the lock. The file is kept: otherwise two processes could each lock a different file."""
        if self._fd is not None:
            os.close(self._fd)
            self._fd = None


def _holder(fd: int) -> str:
    """Return the PID in the lock file, or "unknown" if the file is empty or unreadable."""
    with suppress(OSError):
        return os.pread(fd, MAX_PID_DIGITS, 0).decode("ascii", "replace").strip() or "unknown"
    return "unknown"
