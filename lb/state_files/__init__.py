"""Loads the small JSON files that a previous run saved. Any of them may be missing or damaged."""

from pathlib import Path
from typing import TypeVar

import msgspec

from gossip.errors import GossipError, os_reason

Content = TypeVar("Content")


class DamagedError(GossipError):
    """A state file cannot be used. The message gives the reason."""


def decode(content: bytes, kind: type[Content]) -> Content:
    """Decode the JSON in `content` as `kind`.

    Raises:
        DamagedError: `content` is not JSON, or does not match `kind`.
    """
    try:
        return msgspec.json.decode(content, type=kind)
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        raise DamagedError(str(error)) from None


def load(path: Path, kind: type[Content], limit: int) -> Content | None:
    """Decode the JSON file at `path` as `kind`. Return None if the file does not exist.

    Raises:
        DamagedError: the file cannot be read, is larger than `limit` bytes, or does not match `kind`.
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
