"""Reads files in /proc and /sys, for programs that cannot afford to import pathlib."""

import os

MAX_READ = 8192
_START_TIME = 19
"""The index of the start time in `process_fields`. It is field 22 in proc(5)."""


def read_file(path: str | os.PathLike[str], limit: int = MAX_READ) -> str:
    """Return the beginning of a file, or "" if the file cannot be read."""
    try:
        with open(path, "rb") as file:  # noqa: PTH123
            return os.fsdecode(file.read(limit))
    except OSError:
        return ""


def process_fields(pid: int) -> list[str]:
    """Return the fields of /proc/PID/stat that follow the command's name, or none if the process is gone."""
    return read_file(f"/proc/{pid}/stat").rpartition(")")[2].split()


def start_ticks(pid: int) -> int | None:
    """Return when a process started, in clock ticks since boot, or None if it has exited."""
    fields = process_fields(pid)
    return int(fields[_START_TIME]) if fields and fields[0] not in "ZX" else None
