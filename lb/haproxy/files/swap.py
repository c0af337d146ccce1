"""Replaces haproxy.cfg atomically, so that no reader ever sees a partly written file.

1. Write the new content to a temporary file in the same directory, the *candidate*.
2. Let HAProxy validate the candidate.
3. Check that no other process has edited haproxy.cfg, the *target*.
4. Exchange the two files in one system call. If the old file was edited since step 3, put it back.

After a crash or on a full disk, readers find either the old file or the new file.
"""

from collections.abc import Callable, Collection
from pathlib import Path

from gossip.system.atomic_file import path_exists
from lb.state_files.directory import Directory, SwapError
from lb.system.file_watch import is_being_written

MAX_CONFIG_BYTES = 4 * 1024 * 1024
"""A thousand servers take about 100 kB, so a larger file indicates a broken template."""

MayReplace = Collection[bytes | None] | None
"""The contents that a swap may overwrite, where the item None stands for a missing file. None allows any."""


class ChangedError(SwapError):
    """Another process changed the target during the swap. The target has that process's content."""


def swap(
    files: Directory,
    target: Path,
    content: bytes,
    validate: Callable[[Path], None] | None,
    may_replace: MayReplace,
) -> None:
    """Give `target`, which is in `files`, the new `content`. `validate` raises if the candidate is invalid.

    Raises:
        ChangedError: the target's content is not in `may_replace`, or changed right after the swap.
        SwapError: a system call failed, or the rest of a write in progress would be lost.
    """
    with files.candidate(target.name, content) as candidate:
        if validate is not None:
            validate(candidate)
        if files.read(candidate.name, MAX_CONFIG_BYTES) != content:
            raise SwapError(
                f"{candidate} differs from what was written to it: another process is changing it"
            )
        _require_unedited(files, target, may_replace, found_at=target)
        try:
            _replace(files, target, candidate, may_replace)
        except OSError as error:
            raise SwapError(f"cannot rename {candidate} to {target}: {error.strerror}") from error
    files.check()
    if files.read(target.name, MAX_CONFIG_BYTES) != content:
        raise ChangedError(f"{target} was changed by another process right after the update")


def _replace(files: Directory, target: Path, candidate: Path, may_replace: MayReplace) -> None:
    is_exchanged = may_replace is not None and files.exchange(candidate.name, target.name)
    if not is_exchanged:  # the old file needs no check, or the file system cannot exchange, like NFS
        files.rename(candidate.name, target.name)
        return
    try:
        if path_exists(candidate):  # on Docker Desktop's bind mounts, an exchange only renames
            _require_unedited(files, target, may_replace, found_at=candidate)
    except SwapError:
        files.rename(candidate.name, target.name)  # puts the edited file back
        raise
    files.sync()


def _require_unedited(files: Directory, target: Path, may_replace: MayReplace, *, found_at: Path) -> None:
    """Raise `SwapError` if another process has changed the old file, which is now `found_at` that path."""
    files.check()
    if may_replace is None:
        return
    has_writer = is_being_written(found_at)  # tested first, because the writer may finish after the read
    if files.read(found_at.name, MAX_CONFIG_BYTES) not in may_replace:
        raise ChangedError(f"{target} was changed by another process during the update")
    if has_writer:
        raise SwapError(f"another process is still writing {target}")
