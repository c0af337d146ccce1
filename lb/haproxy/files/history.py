"""The history of applied configurations: what HAProxy ran, when and why.

A log file has one line per change, and each configuration is stored in a file named after its digest. Lines
are only appended, so a crash can damage only the last line, and damaged lines are skipped. When the log
exceeds twice `MAX_ENTRIES`, its older half is dropped atomically.
"""

import json
import logging
import os
import re
import time
from collections.abc import Sequence
from pathlib import Path

import msgspec
import trio
from msgspec import Struct

from gossip.errors import os_reason
from gossip.system.atomic_file import replace_file
from gossip.system.links import open_file
from lb.haproxy.files.config_file import content_hash

log = logging.getLogger("lb")

FOLDER_NAME = ".lb.history"
LOG_NAME = "changes"
MAX_ENTRIES = 500
"""The number of most recent changes that are always kept."""
MAX_LOG_BYTES = 8 * 1024 * 1024
"""How much is read from the end of the log. An intact log is always smaller."""
MAX_FILES = 50
"""Maximum number of stored configurations. The newest are kept."""
MAX_FILES_BYTES = 10 * 1024 * 1024
"""Maximum total size of the stored configurations. The newest is kept even if it is larger."""
MAX_REASON = 500
ELLIPSIS = "..."
_DIGEST = re.compile(r"[0-9a-f]{64}")
_DELETABLE = re.compile(r"[0-9a-f]{64}|new\..*\.tmp")
"""The files that may be deleted: stored configurations, and temporary files left by a crash."""


class HistoryEntry(Struct, frozen=True):
    """One change: its ID, when it took effect (Unix time in ms), why, and the file's SHA-256 in hex."""

    id: int
    at: int
    reason: str
    digest: str


class History:
    """The history stored in `folder`. Synchronous methods block. Only one task at a time may write."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._log = folder / LOG_NAME
        self._last: HistoryEntry | None = None
        self._has_warned = False

    def record(self, content: bytes, reason: str, *, again: bool) -> None:
        """Record that HAProxy runs `content`. A repeat of the last entry is recorded only with `again`.

        Raises:
            OSError: the history cannot be written.
        """
        if self._last is None:
            entries = self.entries()
            self._last = entries[-1] if entries else None
        digest = content_hash(content)
        if self._last is not None and self._last.digest == digest and not again:
            return
        number = self._last.id + 1 if self._last else 1
        entry = HistoryEntry(number, round(time.time() * 1000), _shortened(reason), digest)
        self._folder.mkdir(0o700, exist_ok=True)
        if not (self._folder / digest).exists():
            replace_file(self._folder / digest, content, prefix="new.")
        self._append(entry)
        self._last = entry
        self._prune()

    async def record_async(self, content: bytes, reason: str, is_new: bool) -> int:
        """Record a change in a thread. Return its ID, or 0 if the history cannot be written."""
        try:
            await trio.to_thread.run_sync(lambda: self.record(content, reason, again=is_new))
        except OSError as error:
            if not self._has_warned:
                extra = {"folder": self._folder, "reason": os_reason(error)}
                log.warning("cannot write the history", extra=extra)
            self._has_warned = True
            return 0
        self._has_warned = False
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
        """Return the configuration of `entry`, or None if it has been deleted or is damaged."""
        try:
            content = (self._folder / entry.digest).read_bytes()
        except OSError:
            return None
        return content if content_hash(content) == entry.digest else None

    def _append(self, entry: HistoryEntry) -> None:
        # The leading line break ends a line that a crash left incomplete.
        with open(self._log, "ab", opener=open_file) as file:
            file.write(b"\n" + _line(entry))

    def _prune(self) -> None:
        """Trim the log and delete stored configurations that exceed the limits."""
        entries = self.entries()
        if len(entries) > 2 * MAX_ENTRIES:
            entries = entries[-MAX_ENTRIES:]
            replace_file(self._log, b"".join(_line(entry) for entry in entries), prefix="new.")
        kept = self._digests_to_keep(entries)
        for path in self._folder.iterdir():
            if _DELETABLE.fullmatch(path.name) and path.name not in kept:
                path.unlink(missing_ok=True)

    def _digests_to_keep(self, entries: Sequence[HistoryEntry]) -> set[str]:
        kept: set[str] = set()
        bytes_left = MAX_FILES_BYTES
        for digest in dict.fromkeys(entry.digest for entry in reversed(entries)):
            path = self._folder / digest
            bytes_left -= path.stat().st_size if path.exists() else 0
            if kept and (bytes_left < 0 or len(kept) == MAX_FILES):
                break
            kept.add(digest)
        return kept


def _shortened(reason: str) -> str:
    return reason if len(reason) <= MAX_REASON else reason[: MAX_REASON - len(ELLIPSIS)] + ELLIPSIS


def _line(entry: HistoryEntry) -> bytes:
    # Member names may not be valid UTF-8. `json` escapes such text, whereas `msgspec` rejects it.
    return json.dumps(msgspec.to_builtins(entry)).encode() + b"\n"


def _read(line: bytes) -> HistoryEntry | None:
    try:
        entry = msgspec.convert(json.loads(line), HistoryEntry)
    except (ValueError, RecursionError, msgspec.ValidationError):
        return None
    return entry if _DIGEST.fullmatch(entry.digest) else None
