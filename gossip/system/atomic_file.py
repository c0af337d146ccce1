"""Atomic replacement of small files.

A concurrent reader, or a program that starts after a crash, sees either the old content or the new content.
The new content is written to a temporary file in the same directory, which is then renamed. The temporary
file is created exclusively under an unpredictable name, so a symlink planted by an attacker is never
followed.
"""

import errno
import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

OWNER_ONLY = 0o600
WRITE_PERMISSION_BITS = 0o222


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
        durable: Whether to wait until the content has been written to disk (fsync).
        set_permissions: Is called with the new file's descriptor, after `mode` has been set.

    Raises:
        OSError: the file cannot be written. The old file is unchanged.
    """
    import tempfile  # imported late, because most commands never write a file

    def prepare() -> None:
        if mode != OWNER_ONLY:
            os.fchmod(fd, mode)
        if set_permissions is not None:
            set_permissions(fd)

    fd, name = tempfile.mkstemp(".tmp", prefix, path.parent)
    try:
        fill_file(fd, data, prepare, durable=durable)
        Path(name).replace(path)
    except BaseException:
        with suppress(OSError):
            Path(name).unlink()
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


def overwrite_file(path: Path, data: bytes) -> None:
    """Overwrite the existing file at `path` in place, for when it cannot be replaced. This call blocks.

    The write is not atomic. `data` should be short, so that a crash is unlikely to leave a partial file.

    Raises:
        OSError: the file cannot be written, or its mode is read-only. A read-only mode is respected even for
            root.
    """
    check_not_read_only(path)
    with path.open("r+b") as file:
        file.write(data)
        file.truncate()
        file.flush()
        os.fsync(file.fileno())


def check_not_read_only(path: Path) -> None:
    """Raise `PermissionError` if the mode of the file at `path` is read-only, which root could ignore."""
    if not path.stat().st_mode & WRITE_PERMISSION_BITS:
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))
