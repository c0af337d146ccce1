"""Checks at startup that haproxy.cfg (the *target*) can be swapped, so that the first change does not fail.

A swap is a rename, which can never work if the target is a mount point or the directory is read-only.
"""

from pathlib import Path

from gossip.errors import ConfigError, is_transient, os_reason
from gossip.system.atomic_file import path_exists
from lb.state_files.directory import TEMP_PREFIX, TEMP_SUFFIX, Directory, SwapError


def check_path(target: Path) -> None:
    """Raise `ConfigError` unless `target` is a regular file, or is missing from an existing directory."""
    if not target.parent.is_dir():
        raise ConfigError(f"cannot write {target}: {target.parent} is not a directory (create it)")
    try:
        is_special_file = path_exists(target) and not target.is_file()
    except OSError as error:
        raise ConfigError(f"cannot write {target}: {os_reason(error)}") from None
    if is_special_file:
        raise ConfigError(f"cannot write {target}: it is not a regular file")


def try_rename(files: Directory, target: Path) -> str:
    """Write and rename a small test file. Return why a swap would fail temporarily, or "".

    Raises:
        ConfigError: a swap can never work.
    """
    if target.exists() and files.is_mount_point(target.name):
        raise ConfigError(
            f"cannot swap {target}: it is a mount point, and a rename over one fails (EBUSY); "
            f"mount the directory {target.parent} instead of the file"
        )
    try:
        renamed = f"{TEMP_PREFIX}probe{TEMP_SUFFIX}"
        with files.candidate(renamed, b"probe\n") as candidate:
            files.rename(candidate.name, renamed, sync=False)
        files.unlink(renamed)
    except SwapError as error:
        if isinstance(error.__cause__, OSError) and is_transient(error.__cause__):
            return str(error)
        raise ConfigError(
            f"{error} (the directory must be writable, and this user must be allowed to give a file "
            f"the owner of {target})"
        ) from error
    except OSError as error:
        reason = f"cannot rename within {target.parent}: {error.strerror}"
        if is_transient(error):
            return reason
        raise ConfigError(reason) from error
    return ""
