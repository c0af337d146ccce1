"""Writes the files that a user gives to an agent: the keyring, the tags file and the snapshot.

Serf writes into the existing file. That follows links, keeps the owner and the mode, and works for a bind
mount or in a read-only directory. But a crash or a full disk can leave the file empty. `update_file` works in
the same layouts, and always leaves the old or the new content.
"""

import errno
import os
import stat
from contextlib import suppress
from functools import partial
from pathlib import Path

from gossip.system.atomic_file import OWNER_ONLY, path_exists, replace_file

ALL_PERMISSIONS = 0o777
DISK_ERRORS = (errno.ENOSPC, errno.EDQUOT, errno.EIO)


def update_file(
    path: Path,
    data: bytes,
    *,
    padding: bytes = b" ",
    new_mode: int = OWNER_ONLY,
    max_mode: int = ALL_PERMISSIONS,
) -> None:
    """Replace a file atomically, or write it in place if it cannot be replaced. This call blocks.

    Args:
        path: The file, or a symbolic link to it.
        data: The complete new content.
        padding: A byte that the file's readers ignore at the end of the file.
        new_mode: The permissions of the file if it does not exist yet.
        max_mode: The permissions that a replaced file may keep.

    Raises:
        OSError: the file cannot be written, and has its old content.
    """
    exists = path_exists(path)  # before `realpath`, so that the kernel can reject a link that is unsafe
    target = Path(os.path.realpath(path))
    replace = partial(replace_file, target, data, prefix=f".{target.name}.", durable=True)
    if not exists:
        replace(mode=new_mode)
        return
    old = path.stat()
    if not stat.S_ISREG(old.st_mode):
        raise OSError(errno.EINVAL, "not a regular file")
    try:
        replace(set_permissions=partial(_copy_permissions, old, max_mode))
    except OSError as error:
        if error.errno in DISK_ERRORS:
            raise
        write_in_place(path, data, padding)


def _copy_permissions(old: os.stat_result, max_mode: int, fd: int) -> None:
    """Give the new file `fd` the group, mode and owner of the `old` file, as far as this process may."""
    new, mode = os.fstat(fd), old.st_mode & max_mode
    # Avoid needless calls: a service's system call filter may kill the process for chown.
    if new.st_gid != old.st_gid:
        try:
            os.fchown(fd, -1, old.st_gid)
        except OSError:  # the agent's own group gets only what other users had
            mode = mode & ~stat.S_IRWXG | (mode & stat.S_IRWXO) << 3
    with suppress(OSError):  # some file systems have no modes
        os.fchmod(fd, mode)
    if new.st_uid != old.st_uid:
        with suppress(OSError):
            os.fchown(fd, old.st_uid, -1)


def write_in_place(path: Path, data: bytes, padding: bytes = b" ") -> None:
    """Overwrite an existing file. After each system call, it has the old or the new content, and `padding`.

    Raises:
        OSError: the file cannot be written, and has its old content.
    """
    with path.open("r+b", buffering=0) as file:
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


def _write_at(fd: int, offset: int, data: bytes) -> None:
    """Write all of `data`, and wait for the disk, because some file systems report errors only then."""
    written = 0
    while written < len(data):
        written += os.pwrite(fd, data[written:], offset + written)
    os.fsync(fd)
