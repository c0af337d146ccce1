"""Detects manual edits of haproxy.cfg; `lb.haproxy.files.edit_backup` backs them up and logs them.

gossip-lb writes haproxy.cfg only through `ChangeDetector.swap`, so the detector always knows which content to
expect. Any other content is an *external change*, whether an operator or another program wrote it. The
detector has that content backed up before gossip-lb may replace it. It also saves and logs the worker's
servers when they were changed through HAProxy's socket.

In a user-managed haproxy.cfg, an edit outside the managed blocks is legitimate, and is never undone.
`lb.site.mode` decides which kind an edit is, and explains what follows from it.
"""

import logging
from enum import Enum, auto
from typing import Protocol

import trio
from msgspec import Struct

from gossip.errors import ConfigError
from lb.haproxy.config.managed_block import remove_managed_blocks
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.files.edit_backup import RUNTIME, back_up_edit
from lb.haproxy.files.origin import FileOnDisk
from lb.state_files.directory import SwapError

log = logging.getLogger("lb")

TOOL_SUSPECTED_AFTER = 2
"""How often the managed blocks must disappear before the log blames a configuration management tool."""


class ChangeKind(Enum):
    """The kinds of external change. Each value is a description for operators."""

    USER_EDIT = "the operator has edited haproxy.cfg"
    BLOCKS_REMOVED = "the marked lines were removed"
    EDITED = "hand edit"
    EMPTIED = "file was emptied"
    REMOVED = "file was removed"
    SERVERS = "servers changed at runtime"
    UNREADABLE = "cannot inspect haproxy.cfg"  # or cannot save a copy of the change


class ExternalChange(Struct, frozen=True):
    """A change that gossip-lb did not make."""

    kind: ChangeKind
    detail: str = ""

    def __str__(self) -> str:
        """Return a description for operators."""
        return f"{self.kind.value}: {self.detail}" if self.detail else self.kind.value


class Recovery(Enum):
    """What follows a failed reload."""

    ROLL_BACK = auto()  # restore the last configuration that worked, and retry later
    KEEP_FILE = auto()  # retry later
    START_OVER = auto()  # HAProxy has read another content, so the failure says nothing


class FileMode(Protocol):
    """What differs between a generated and a user-managed haproxy.cfg. `lb.site.mode` implements both."""

    rollback_refusal: str  # why an operator may not roll back, or ""

    def protect_passwords(self, file: ConfigFile, /) -> None:
        """Tell `file` whether it may change its permissions to hide a password."""

    def classify(self, content: bytes | None, expected: bytes | None, /) -> ChangeKind:
        """Return the kind of a `content` that differs from `expected`."""

    def would_undo_edit(self, older: bytes, newest: bytes, /) -> bool:
        """Return whether writing `older` would remove an accepted edit, which only `newest` has."""

    async def recovery(self, changes: "ChangeDetector", failed: bytes, /) -> Recovery:
        """Return what follows a failed reload of `failed`."""


class ChangeDetector:
    """Inspects one haproxy.cfg, whose `mode` says which lines are gossip-lb's."""

    def __init__(self, file: ConfigFile, mode: FileMode) -> None:
        self.expected: bytes | None = None  # what haproxy.cfg should contain; None until it is inspected
        self.undone_at: float | None = None  # when a manual edit was last undone, on Trio's clock
        self._file = file
        self._was_edited = False
        self._saved: tuple[bytes | None, ...] = ()  # edited contents that may be replaced without loss
        self._last_change: ExternalChange | None = None
        self._logged_difference = ""
        self._block_losses = 0
        self.use_mode(mode)

    def use_mode(self, mode: FileMode) -> None:
        """Treat the file according to `mode` from now on."""
        self.mode = mode
        mode.protect_passwords(self._file)

    @property
    def has_pending_edit(self) -> bool:
        """Whether the last inspection found an operator's edit that has not been accepted."""
        return self._last_change == ExternalChange(ChangeKind.USER_EDIT)

    async def inspect_file(self, desired: bytes) -> tuple[bytes | None, ExternalChange | None]:
        """Return the content of haproxy.cfg, and the manual edit in it, if any. Save a copy of that edit."""
        try:
            content, self._last_change = await trio.to_thread.run_sync(self._inspect_file, desired)
        except SwapError as error:
            content, self._last_change = None, ExternalChange(ChangeKind.UNREADABLE, str(error))
        return content, self._last_change

    async def note_changed_servers(self, difference: str, table: str) -> ExternalChange:
        """Save and log the server `table` of a worker whose servers another process has changed."""
        if difference != self._logged_difference:
            try:
                copy = await trio.to_thread.run_sync(self._file.back_up, table.encode(), RUNTIME)
            except SwapError as error:
                return ExternalChange(ChangeKind.UNREADABLE, str(error))
            self._logged_difference = difference
            extra = {"event": "lb.foreign_edit", "copy": copy, "diff": difference}
            log.warning("servers changed at run time by somebody else", extra=extra)
        return ExternalChange(ChangeKind.SERVERS, difference)

    async def swap(self, content: bytes) -> bool:
        """Replace haproxy.cfg, unless it has a manual edit of which no copy exists.

        Return False if the file already has `content`.

        Raises:
            ChangedError: another process has just changed the file.
            SwapError: HAProxy rejects `content`, or it cannot be written.
        """
        may_replace = (self.expected, *self._saved)
        swapped = await trio.to_thread.run_sync(lambda: self._file.swap(content, may_replace=may_replace))
        self.expected = content
        return swapped

    def swap_validated(self, before: bytes, content: bytes) -> None:
        """Replace `before` with a `content` that HAProxy has accepted. Blocks, and raises as `swap` does."""
        self._file.swap(content, may_replace=(before,), should_validate=False)
        self.expected = content

    def accept_edit(self, content: bytes) -> None:
        """Allow `content` to be replaced, because the next configuration includes the operator's edit."""
        self.expected = content

    def forget_changes(self) -> None:
        """Forget the manual edits, because they have been undone."""
        if self._was_edited:
            self.undone_at, self._was_edited = trio.current_time(), False
        self._last_change, self._logged_difference, self._saved = None, "", ()

    def _inspect_file(self, desired: bytes) -> tuple[bytes | None, ExternalChange | None]:
        content = self._file.read()
        if self.expected is None:
            self.expected = FileOnDisk(content, self._file.read_good()).left
        for known in (desired, self.expected):
            if content == known:
                self.expected = known  # unlike the copy from the disk, this object is quick to look up
                return known, None
        kind = self.mode.classify(content, self.expected)
        if kind is not ChangeKind.USER_EDIT and content not in self._saved:
            if kind is ChangeKind.BLOCKS_REMOVED:
                self._note_removed_blocks()  # adding them again loses no line, so no copy is saved
            else:
                back_up_edit(self._file, self.expected, content)
            self._saved, self._was_edited = (content,), kind is ChangeKind.EDITED
        return content, ExternalChange(kind)

    def _note_removed_blocks(self) -> None:
        self._block_losses += 1
        if self._block_losses == TOOL_SUSPECTED_AFTER:
            do = "make the tool write another file, and pass that file as --template"
            extra = {"file": self._file.target, "do": do}
            log.warning("the marked lines were removed again: a tool seems to write this file", extra=extra)


def has_same_user_lines(first: bytes | None, second: bytes | None) -> bool:
    """Return whether two files differ only in their managed blocks.

    A damaged block counts as a difference.
    """
    if first is None or second is None:
        return False
    try:
        return remove_managed_blocks(first) == remove_managed_blocks(second)
    except ConfigError:
        return False
