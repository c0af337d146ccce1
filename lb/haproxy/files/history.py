"""What HAProxy ran, when and why: one line for each change, and the files themselves by their digest.

Lines are only ever appended, so a crash damages at most the last one, and a damaged line is skipped. Above
twice `MAX_ENTRIES` the older half goes, in one swap.
"""

from __future__ import annotations

import json
import logging
import os
import re
import time
from typing import TYPE_CHECKING

import msgspec
import trio
from msgspec import Struct

from gossip.atomic_file import replace_file
from gossip.errors import os_reason
from lb.haproxy.files.config_file import content_digest

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

log = logging.getLogger("lb")

FOLDER_NAME = ".lb.history"
LOG_NAME = "changes"
MAX_ENTRIES = 500
"""Changes that are always remembered."""
MAX_LOG_BYTES = 8 * 1024 * 1024
"""Read from the end of the log; more than it can have."""
MAX_FILES = 50
"""Files that are kept, newest first,"""
MAX_FILES_BYTES = 10 * 1024 * 1024
"""as long as they fit in here; the newest always is."""
MAX_REASON = 500
ELLIPSIS = "..."
_FILE = re.compile(r"[0-9a-f]{64}")
_OURS = re.compile(r"[0-9a-f]{64}|new\..*\.tmp")
"""Files that may be removed: a crash leaves some of the second kind."""


class HistoryEntry(Struct, frozen=True):
    """One change: its number, when it was in effect (ms since 1970), why, and the file's SHA-256 (hex)."""

    id: int
    at: int
    reason: str
    digest: str


class History:
    """The history in one folder. All methods but `witness` block; one task at a time may call `note`."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._log = folder / LOG_NAME
        self._last: HistoryEntry | None = None
        self._length = 0
        self._is_lost = False

    def note(self, content: bytes, reason: str, *, again: bool) -> None:
        """Remember that HAProxy runs `content`; if it did before, only if it was put there `again`.

        Raises:
            OSError: it cannot be written.
        """
        if self._last is None:
            entries = self.entries()
            self._length = len(entries)
            self._last = entries[-1] if entries else None
        digest = content_digest(content)
        if self._last is not None and self._last.digest == digest and not again:
            return
        number = self._last.id + 1 if self._last else 1
        entry = HistoryEntry(number, round(time.time() * 1000), _shortened(reason), digest)
        self._folder.mkdir(0o700, exist_ok=True)
        if not (self._folder / digest).exists():
            replace_file(self._folder / digest, content, prefix="new.")
        self._append(entry)
        self._last = entry
        self._forget()

    async def witness(self, content: bytes, reason: str, is_new: bool) -> int:
        """Call `note` in a thread; return the ID of the change in the history, 0 if it cannot be written."""
        try:
            await trio.to_thread.run_sync(lambda: self.note(content, reason, again=is_new))
        except OSError as error:
            if not self._is_lost:
                extra = {"folder": self._folder, "reason": os_reason(error)}
                log.warning("cannot write the history", extra=extra)
            self._is_lost = True
            return 0
        self._is_lost = False
        return self._last.id if self._last else 0

    def entries(self) -> list[HistoryEntry]:
        """Return all changes that can be read, oldest first."""
        try:
            with self._log.open("rb") as file:
                file.seek(max(0, file.seek(0, os.SEEK_END) - MAX_LOG_BYTES))
                lines = file.read().splitlines()
        except OSError:
            return []
        return [entry for line in lines if (entry := _read(line)) is not None]

    def content(self, entry: HistoryEntry) -> bytes | None:
        """Return the file of a change, None if it is no longer kept, or damaged."""
        try:
            content = (self._folder / entry.digest).read_bytes()
        except OSError:
            return None
        return content if content_digest(content) == entry.digest else None

    def _append(self, entry: HistoryEntry) -> None:
        # The leading line break ends a line that a crash left incomplete.
        with os.fdopen(os.open(self._log, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600), "wb") as file:
            file.write(b"\n" + _line(entry))
        self._length += 1

    def _forget(self) -> None:
        """Keep log and files within their limits."""
        entries = self.entries()
        if self._length > 2 * MAX_ENTRIES:
            entries = entries[-MAX_ENTRIES:]
            replace_file(self._log, b"".join(_line(entry) for entry in entries), prefix="new.")
            self._length = len(entries)
        kept = self._kept(entries)
        for path in self._folder.iterdir():
            if _OURS.fullmatch(path.name) and path.name not in kept:
                path.unlink(missing_ok=True)

    def _kept(self, entries: Sequence[HistoryEntry]) -> set[str]:
        kept: set[str] = set()
        room = MAX_FILES_BYTES
        for digest in dict.fromkeys(entry.digest for entry in reversed(entries)):
            path = self._folder / digest
            room -= path.stat().st_size if path.exists() else 0
            if kept and (room < 0 or len(kept) == MAX_FILES):
                break
            kept.add(digest)
        return kept


def _shortened(reason: str) -> str:
    return reason if len(reason) <= MAX_REASON else reason[: MAX_REASON - len(ELLIPSIS)] + ELLIPSIS


def _line(entry: HistoryEntry) -> bytes:
    # Names of members may be no valid text: `json` escapes what `msgspec` refuses.
    return json.dumps(msgspec.to_builtins(entry)).encode() + b"\n"


def _read(line: bytes) -> HistoryEntry | None:
    try:
        entry = msgspec.convert(json.loads(line), HistoryEntry)
    except (ValueError, RecursionError, msgspec.ValidationError):
        return None
    return entry if _FILE.fullmatch(entry.digest) else None
