"""Adds journald priority prefixes to output lines, so that ``journalctl -p warning`` can filter them.

See sd-daemon(3). systemd puts the device and inode of the journal's stream into `JOURNAL_STREAM`. These are
compared with the actual file descriptor, because a parent process may have redirected the output.
"""

import os

ERROR, WARNING, INFO, DEBUG = 3, 4, 6, 7
"""The syslog priority levels."""


def is_journal(fd: int) -> bool:
    """Return whether the file descriptor `fd` is connected to journald."""
    journal_stream = os.environ.get("JOURNAL_STREAM")
    if not journal_stream:
        return False
    try:
        status = os.fstat(fd)
    except OSError:
        return False
    return journal_stream == f"{status.st_dev}:{status.st_ino}"


def with_priority(text: str, priority: int) -> str:
    """Return `text` with the prefix for `priority` at the start of each line."""
    return "\n".join(f"<{priority}>{line}" for line in text.split("\n"))


def format_fatal_error(text: str) -> str:
    """Format a fatal error for standard error, adding the priority prefix if journald reads that stream."""
    return with_priority(text, ERROR) if is_journal(2) else text
