"""Whose change is this? Tells what this program left in the configuration file from what others wrote.

A complete file of ours states its own digest, so any edit shows. What was in it before is in the last known
good file beside it. Everything that replaces, restores or refuses a file asks here.
"""

from enum import Enum

from msgspec import Struct

from lb.haproxy.config.managed_block import has_marks
from lb.haproxy.config.parser import count_digests, is_ours
from lb.haproxy.files.config_file import ConfigFile


class FileOrigin(Enum):
    """The origin of the current file."""

    NOWHERE = "there is none"
    OURS = "this program wrote it"
    REPAIRED = "it was damaged; the last known good one was restored"
    EDITED = "this program wrote it, and somebody changed it"
    SHARED = "somebody else wrote it, and this program the marked lines"
    FOREIGN = "somebody else wrote it"


class FileOnDisk(Struct, frozen=True):
    """The file as found, and the last known good one."""

    content: bytes | None
    good: bytes | None

    @property
    def origin(self) -> FileOrigin:
        """Whose file it is.

        A file with a digest line is ours, edited or complete; so is the rest of a truncated one.
        """
        content, good = self.content, self.good
        if content is not None and is_ours(content):
            return FileOrigin.OURS
        has_good = good is not None and is_ours(good)
        if content is None or (has_good and good is not None and good.startswith(content)):
            return FileOrigin.REPAIRED if has_good else FileOrigin.NOWHERE
        if count_digests(content):
            return FileOrigin.REPAIRED if has_good else FileOrigin.EDITED
        return FileOrigin.SHARED if has_marks(content) else FileOrigin.FOREIGN

    @property
    def is_somebodys(self) -> bool:
        """Whether a person wrote the file; he may have left some lines to us."""
        return self.origin in (FileOrigin.FOREIGN, FileOrigin.SHARED)

    @property
    def left(self) -> bytes | None:
        """What an earlier life left in the file; None if that is unknown, and all of it may be an edit."""
        match self.origin:
            case FileOrigin.REPAIRED:
                return self.good
            case FileOrigin.EDITED:
                return None
            case _:
                return self.content

    @property
    def with_servers(self) -> bytes | None:
        """The content whose servers were ours; None if there is none.

        HAProxy has the servers of the last good file at once, while the file itself may follow late.
        """
        match self.origin:
            case FileOrigin.REPAIRED:
                return self.good
            case FileOrigin.OURS | FileOrigin.EDITED | FileOrigin.SHARED:
                has_ours = self.good is not None and (is_ours(self.good) or has_marks(self.good))
                return self.good if has_ours else self.content
            case _:
                return None


def read_from_disk(file: ConfigFile) -> FileOnDisk:
    """Read the file and the last known good one.

    Raises:
        SwapError: the file cannot be read.
    """
    return FileOnDisk(file.read(), file.read_good())
