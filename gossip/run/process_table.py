"""Reads the descendants of a process from /proc."""

import os

from gossip.run.recipients import Process

MAX_READ = 4096
_STATE, _PARENT, _IGNORED, _CAUGHT = 0, 1, 30, 31
"""Fields of /proc/PID/stat, counted from the field after the command's name."""


def read_processes(root: int) -> list[Process]:
    """Return the process `root` and its descendants. Without /proc, the list is empty."""
    try:
        pids = [int(name) for name in os.listdir("/proc") if name.isdigit()]  # noqa: PTH208
    except OSError:
        return []
    stats = {pid: fields for pid in pids if (fields := _stat(pid))}
    processes = []
    pending = [root] if root in stats else []
    while pending:
        pid = pending.pop()
        fields = stats.pop(pid)
        arguments = os.fsdecode(_read(pid, "cmdline")).split("\0")
        pipes = _pipe(pid, 0), _pipe(pid, 1)
        masks = int(fields[_CAUGHT]), int(fields[_IGNORED])
        processes.append(Process(pid, int(fields[_PARENT]), arguments, *masks, *pipes))
        pending += [child for child, its_fields in stats.items() if int(its_fields[_PARENT]) == pid]
    return processes


def is_running(pid: int) -> bool:
    """Return whether the process exists and is not a zombie."""
    fields = _stat(pid)
    return bool(fields) and fields[_STATE] != b"Z"


def user_of(pid: int) -> int | None:
    """Return the real user ID of a process, or None if the process has exited."""
    fields = _read(pid, "status").partition(b"\nUid:")[2].split()
    return int(fields[0]) if fields else None


def _stat(pid: int) -> list[bytes]:
    return _read(pid, "stat").rpartition(b")")[2].split()


def _read(pid: int, name: str) -> bytes:
    try:
        with open(f"/proc/{pid}/{name}", "rb") as file:  # noqa: PTH123
            return file.read(MAX_READ)
    except OSError:  # the process has exited
        return b""


def _pipe(pid: int, descriptor: int) -> str:
    try:
        target = os.readlink(f"/proc/{pid}/fd/{descriptor}")  # noqa: PTH115
    except OSError:
        return ""
    return target if target.startswith("pipe:") else ""
