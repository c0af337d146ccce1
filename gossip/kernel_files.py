"""Reads files in /proc and /sys, for programs that cannot afford to import pathlib."""

import os

MAX_READ = 8192


def read_file(path: str) -> str:
    """Return the beginning of a file, or "" if the file cannot be read."""
    try:
        with open(path, "rb") as file:  # noqa: PTH123
            return os.fsdecode(file.read(MAX_READ))
    except OSError:
        return ""


def process_fields(pid: int) -> list[str]:
    """Return the fields of /proc/PID/stat that follow the command's name, or none if the process is gone."""
    return read_file(f"/proc/{pid}/stat").rpartition(")")[2].split()
