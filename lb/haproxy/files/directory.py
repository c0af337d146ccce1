"""Moved to `lb.state_files.directory`."""

from lb.state_files.directory import SwapError

__all__ = ["SwapError"]
