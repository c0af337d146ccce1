"""Small JSON files that an earlier run left: anything may have happened to them since."""

from pathlib import Path
from typing import TypeVar

import msgspec

from gossip.errors import GossipError, os_reason

Content = TypeVar("Content")


class DamagedError(GossipError):
    """The file cannot be used; the text says why."""


def decode(content: bytes, kind: type[Content]) -> Content:
    """Return what `content` holds.

    Raises:
        DamagedError: it is not JSON, or not of this kind.
    """
    try:
        return msgspec.json.decode(content, type=kind)
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        raise DamagedError(str(error)) from None


def load(path: Path, kind: type[Content], limit: int) -> Content | None:
    """Return what the file at `path` holds, None if there is none; it may have `limit` bytes.

    Raises:
        DamagedError: it cannot be read, is longer, or holds something else.
    """
    try:
        if path.exists() and not path.is_file():
            raise DamagedError("it is not a regular file")
        with path.open("rb") as file:
            content = file.read(limit + 1)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise DamagedError(os_reason(error)) from None
    if len(content) > limit:
        raise DamagedError(f"it has more than {limit} bytes")
    return decode(content, kind)
