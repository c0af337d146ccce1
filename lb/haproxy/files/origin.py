"""Determines who wrote the haproxy.cfg on disk: gossip-lb, the operator, or both.

A generated file contains its own digest, so any edit can be detected. The content from before the edit is in
the last known good file. All code that replaces, restores or rejects haproxy.cfg uses this classification.
"""

from enum import Enum

from msgspec import Struct

from lb.haproxy.config.managed_block import has_managed_block
from lb.haproxy.config.parser import count_digests, is_unedited_generated
from lb.haproxy.files.config_file import ConfigFile


class FileOrigin(Enum):
    """The origin of the file as it was found. The values are texts for the log, worded after any repair."""

    NOWHERE = "there is none"  # and no copy from which to restore it
    OURS = "this program wrote it"
    REPAIRABLE = "it was damaged; the last known good one was restored"
    EDITED = "this program wrote it, and somebody changed it"  # and no good file can replace it
    SHARED = "somebody else wrote it, and this program the marked lines"
    FOREIGN = "somebody else wrote it"


class FileOnDisk(Struct, frozen=True):
    """The content of haproxy.cfg and of the last known good file. None means that the file is missing."""

    content: bytes | None
    good: bytes | None

    @property
    def origin(self) -> FileOrigin:
        """Who wrote the file.

        A file with a digest line counts as generated, even if it was edited afterwards. A truncated copy of
        the last known good file also counts as generated.
        """
        content, good = self.content, self.good or b""
        can_repair = is_unedited_generated(good)
        if content is None:
            return FileOrigin.REPAIRABLE if can_repair else FileOrigin.NOWHERE
        if is_unedited_generated(content):
            return FileOrigin.OURS
        if can_repair and good.startswith(content):
            return FileOrigin.REPAIRABLE
        if count_digests(content):
            return FileOrigin.REPAIRABLE if can_repair else FileOrigin.EDITED
        return FileOrigin.SHARED if has_managed_block(content) else FileOrigin.FOREIGN

    @property
    def user_content(self) -> bytes | None:
        """The content if the operator has written the file, with or without managed blocks."""
        return self.content if self.origin in (FileOrigin.FOREIGN, FileOrigin.SHARED) else None

    @property
    def generated_content(self) -> bytes | None:
        """The content if gossip-lb has generated the file, even if it was edited afterwards."""
        return self.content if self.user_content is None else None

    @property
    def is_intact(self) -> bool:
        """Whether the file is exactly as gossip-lb has generated it."""
        return self.origin is FileOrigin.OURS

    @property
    def is_repairable(self) -> bool:
        """Whether the file is damaged or missing, and the last known good file can replace it."""
        return self.origin is FileOrigin.REPAIRABLE

    @property
    def left(self) -> bytes | None:
        """The content that the previous run left. None if it is unknown, so that any line may be an edit."""
        if self.is_repairable:
            return self.good
        return None if self.origin is FileOrigin.EDITED else self.content

    @property
    def server_source(self) -> bytes | None:
        """The content from which to restore the managed servers, or None if there is no such content.

        The last known good file is preferred. HAProxy is known to have its servers, whereas haproxy.cfg may
        be written later than a runtime update.
        """
        if self.origin in (FileOrigin.NOWHERE, FileOrigin.FOREIGN):
            return None
        good = self.good or b""
        is_good_managed = is_unedited_generated(good) or has_managed_block(good)
        return good if is_good_managed else self.content


def read_from_disk(file: ConfigFile) -> FileOnDisk:
    """Read haproxy.cfg and the last known good file.

    Raises:
        SwapError: the file cannot be read.
    """
    return FileOnDisk(file.read(), file.read_good())
