"""Private directories for state that lasts until a restart. Every health check imports this module."""

import os

from gossip.system.kernel_files import process_fields, read_file

SHARED_MEMORY = "/dev/shm"  # noqa: S108 - see is_private
"""A directory that is writable even in a container with a read-only or empty root file system."""
_START_TIME = slice(19, 20)


def is_private(directory: str | os.PathLike[str]) -> bool:
    """Return whether only this user can write to `directory`."""
    status = os.stat(directory)  # noqa: PTH116 - pathlib is slow to import
    return status.st_uid == os.geteuid() and not status.st_mode & 0o022


def make_private(directory: os.PathLike[str]) -> None:
    """Create `directory` for this user, unless it exists.

    Raises:
        OSError: the directory cannot be created, or another user can write to it.
    """
    try:
        os.mkdir(directory, 0o700)  # noqa: PTH102
    except FileExistsError:
        if not is_private(directory):
            raise PermissionError(f"another user can write to {directory}") from None


def boot_id() -> str:
    """Return a text that changes when the machine reboots, or when this container restarts."""
    machine = read_file("/proc/sys/kernel/random/boot_id").split()
    return " ".join(machine + process_fields(1)[_START_TIME])
