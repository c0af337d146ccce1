"""Writes the files that a user gives to an agent: the keyring, the tags file and the snapshot.

Serf writes into the existing file. That follows links, keeps the owner and the mode, and works for a bind
mount or in a read-only directory. But a crash or a full disk can leave the file empty. `update_file` works in
the same layouts, and always leaves the old or the new content. Unlike Serf, it does not follow another
user's link.
"""

import errno
import os
import stat
from contextlib import suppress
from functools import partial
from pathlib import Path

from gossip.system.atomic_file import DISK_ERRORS, OWNER_ONLY, path_exists, replace_file, write_in_place
from gossip.system.links import real_path

ALL_PERMISSIONS = 0o777
ACCESS_LIST = "system.posix_acl_access"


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
    target = real_path(path)
    replace = partial(replace_file, target, data, prefix=f".{target.name}.", durable=True)
    if not path_exists(target):
        replace(mode=new_mode)
        return
    old = target.lstat()
    if not stat.S_ISREG(old.st_mode):
        raise OSError(errno.EINVAL, "not a regular file")
    try:
        replace(set_permissions=partial(_copy_permissions, old, _access_list(target), max_mode))
    except OSError as error:
        if error.errno in DISK_ERRORS:
            raise
        write_in_place(target, data, padding)


def _access_list(file: Path | int) -> bytes:
    """Return the file's ACL (acl(5)), or no bytes if it has none."""
    try:
        return os.getxattr(file, ACCESS_LIST)
    except OSError as error:
        if error.errno not in (errno.ENODATA, errno.ENOTSUP):
            raise
    return b""


def _copy_permissions(old: os.stat_result, acl: bytes, max_mode: int, fd: int) -> None:
    """Give the new file `fd` the group, ACL, mode and owner of the `old` file, as far as this process may.

    Raises:
        OSError: the ACL cannot be copied.
    """
    new, mode = os.fstat(fd), old.st_mode & max_mode
    # Avoid needless calls: a service's system call filter may kill the process for chown.
    if new.st_gid != old.st_gid:
        try:
            os.fchown(fd, -1, old.st_gid)
        except OSError:  # the agent's own group gets only what other users had
            mode = mode & ~stat.S_IRWXG | (mode & stat.S_IRWXO) << 3
    # With an ACL, the mode's group bits are the ACL's mask. So the mode is right only with the same ACL.
    if acl:
        os.setxattr(fd, ACCESS_LIST, acl)
    elif _access_list(fd):  # inherited from the directory
        os.removexattr(fd, ACCESS_LIST)
    with suppress(OSError):  # some file systems have no modes
        os.fchmod(fd, mode)
    if new.st_uid != old.st_uid:
        with suppress(OSError):
            os.fchown(fd, old.st_uid, -1)
