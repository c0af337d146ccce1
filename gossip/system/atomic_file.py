"""Atomic replacement of small files.

A concurrent reader, or a program that starts after a crash, sees either the old content or the new content.
The new content is written to a temporary file in the same directory, which is then renamed. The temporary
file is created exclusively under an unpredictable name. No function writes through another user's symbolic
link (see `gossip.system.links`).
"""

import errno
import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from gossip.system.links import open_file, opened_directory

OWNER_ONLY = 0o600
WRITE_PERMISSION_BITS = 0o222
DISK_ERRORS = (errno.ENOSPC, errno.EDQUOT, errno.EIO)


def path_exists(path: Path) -> bool:
    """Return whether `path` exists, and raise if that cannot be determined.

    `Path.exists` is not used because, from Python 3.14 on, it returns False for every error.

    Raises:
        OSError: `path` cannot be checked, for example because of missing permissions or an invalid name.
    """
    try:
        path.stat()
    except (FileNotFoundError, NotADirectoryError):
        return False
    return True


def replace_file(
    path: Path,
    data: bytes,
    *,
    prefix: str,
    mode: int = OWNER_ONLY,
    durable: bool = False,
    set_permissions: Callable[[int], None] | None = None,
) -> None:
    """Atomically replace the file at `path` with a file that contains `data`. This call blocks.

    Args:
        path: The file to replace or create.
        data: The complete new content.
        prefix: The start of the temporary file's name. The name ends in ``.tmp``.
        mode: The permissions of the new file.
        durable: Whether to wait until the content and the rename are on the disk (fsync).
        set_permissions: Is called with the new file's descriptor, after `mode` has been set.

    Raises:
        OSError: the file cannot be written. The old file is unchanged, unless only the last sync failed.
    """

    def prepare() -> None:
        if mode != OWNER_ONLY:
            os.fchmod(fd, mode)
        if set_permissions is not None:
            set_permissions(fd)

    name = f"{prefix}{os.urandom(6).hex()}.tmp"
    with opened_directory(path.parent) as directory:
        fd = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, OWNER_ONLY, dir_fd=directory)
        try:
            fill_file(fd, data, prepare, durable=durable)
            os.replace(name, path.name, src_dir_fd=directory, dst_dir_fd=directory)
        except BaseException:
            with suppress(OSError):
                os.unlink(name, dir_fd=directory)
            raise
        if durable:
            _sync_directory(directory)


def _sync_directory(directory: int) -> None:
    """Wait until a rename in `directory` is on the disk, if this user and the file system can do that."""
    try:
        fd = os.open(".", os.O_RDONLY, dir_fd=directory)
        try:
            os.fsync(fd)
        finally:
            os.close(fd)
    except OSError as error:
        if error.errno in DISK_ERRORS:
            raise


def fill_file(fd: int, data: bytes, set_permissions: Callable[[], None] | None, *, durable: bool) -> None:
    """Write `data` to the new temporary file `fd`, and close it. The file is then ready to be renamed.

    Raises:
        OSError: the file cannot be written.
    """
    with os.fdopen(fd, "wb") as file:
        file.write(data)
        file.flush()
        if set_permissions is not None:
            set_permissions()
        if durable:
            os.fsync(fd)


def write_in_place(path: Path, data: bytes, padding: bytes = b" ") -> None:
    """Overwrite an existing file. After each system call, it has the old or the new content, and `padding`.

    Raises:
        OSError: the file cannot be written, and has its old content.
    """
    with open(path, "r+b", buffering=0, opener=open_file) as file:
        fd, old = file.fileno(), file.readall()
        size = max(len(old), len(data))
        try:
            _write_at(fd, len(old), padding * (size - len(old)))  # a full disk fails here
            _write_at(fd, 0, data.ljust(size, padding))
        except OSError:
            with suppress(OSError):
                _write_at(fd, 0, old.ljust(os.fstat(fd).st_size, padding))
                file.truncate(len(old))
            raise
        with suppress(OSError):  # the new content is saved, and the padding is harmless
            file.truncate(len(data))
            os.fsync(fd)


def _write_at(fd: int, offset: int, data: bytes) -> None:
    """Write all of `data`, and wait for the disk, because some file systems report errors only then."""
    written = 0
    while written < len(data):
        written += os.pwrite(fd, data[written:], offset + written)
    os.fsync(fd)


def check_not_read_only(path: Path) -> None:
    """Raise `PermissionError` if the mode of the file at `path` is read-only, which root could ignore."""
    if not path.stat().st_mode & WRITE_PERMISSION_BITS:
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))
