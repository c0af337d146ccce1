"""Follows only those symbolic links that cannot give another user the rights of this process.

A user who can write to a directory can put a link there. If root followed that link, it would read or
overwrite a file of that user's choice. A link is therefore followed only if it belongs to root, to this
process's user, or to the owner of its target.

`real_path` checks the links. The other functions then open each part of its result without following a link,
so that a link cannot be slipped in after the check.
"""

import errno
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from gossip.text.shell import command_line

MAX_LINKS = 40
"""The most links that are followed in one path, as in Linux."""


def real_path(path: Path | str) -> Path:
    """Return the absolute form of `path` without symbolic links, like `os.path.realpath`.

    Raises:
        PermissionError: `path` leads through another user's link.
    """
    return _resolve(Path("/"), Path(path).absolute(), iter(range(MAX_LINKS)))


def _resolve(resolved: Path, rest: Path, budget: Iterator[int]) -> Path:
    """Resolve `rest` from the directory `resolved`. Each link takes one item of `budget`."""
    for name in rest.parts:
        resolved = resolved.parent if name == ".." else resolved / name
        if os.path.islink(resolved) and next(budget, None) is not None:  # noqa: PTH114 - never raises
            link = resolved
            owner, content = _read_link(link)
            resolved = _resolve(link.parent, content, budget)
            if owner not in (0, os.geteuid()) and not _controls(owner, resolved):
                remedy = command_line("chown", "-h", os.geteuid(), link)
                reason = (
                    f"a symbolic link belongs to another user (UID {owner}): if you trust it, run {remedy}"
                )
                raise PermissionError(errno.EACCES, reason)
    return resolved


def _read_link(link: Path) -> tuple[int, Path]:
    """Return the owner and the content of a link. One descriptor ensures that both are of the same link."""
    fd = os.open(link, os.O_PATH | os.O_NOFOLLOW)
    try:
        return os.fstat(fd).st_uid, Path(os.readlink("", dir_fd=fd))
    finally:
        os.close(fd)


def _controls(user: int, target: Path) -> bool:
    """Return whether `user` owns `target`, or owns its directory and so could replace it."""
    for path in (target, target.parent):
        with suppress(OSError):
            status = path.lstat()
            if status.st_uid == user and not stat.S_ISLNK(status.st_mode):
                return True
    return False


@contextmanager
def opened_directory(path: Path) -> Iterator[int]:
    """Yield a descriptor of the directory at `path`, for use as `dir_fd`.

    Raises:
        OSError: the directory cannot be opened, or `path` leads through another user's link.
    """
    fd = os.open("/", os.O_PATH)
    try:
        for name in real_path(path).parts[1:]:
            parent, fd = fd, os.open(name, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=fd)
            os.close(parent)
        yield fd
    finally:
        os.close(fd)


def open_file(path: Path | str, flags: int, mode: int = 0o600) -> int:
    """Open a file like `os.open`, but raise `PermissionError` if `path` leads through another user's link."""
    target = real_path(path)
    with opened_directory(target.parent) as directory:
        return os.open(target.name or ".", flags | os.O_NOFOLLOW, mode, dir_fd=directory)
