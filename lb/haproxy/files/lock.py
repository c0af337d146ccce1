"""Moved to `lb.state_files.lock`."""

from lb.state_files.lock import DirectoryLock, LockedError

__all__ = ["DirectoryLock", "LockedError"]
