"""Stores the first success of ``gossip ready --remember``, until the container or the machine restarts."""

import os
from contextlib import suppress
from pathlib import Path
from zlib import crc32

import msgspec

from gossip.agent.state.holds_file import PRIVATE, SHARED_MEMORY, boot_id, is_private
from gossip.atomic_file import replace_file
from gossip.deploy.ready import Confirmation

MAX_BYTES = 65536


class _Saved(msgspec.Struct):
    boot: str  # a pod keeps its /dev/shm when one of its containers restarts
    confirmation: Confirmation


def confirmation_path(subject: str) -> Path:
    """Return the file for `subject`, a text that identifies the agent and the services."""
    directory = Path(os.environ.get("XDG_RUNTIME_DIR") or SHARED_MEMORY, f"gossip-ready-{os.geteuid()}")
    if not os.access(directory.parent, os.W_OK):
        directory = Path(SHARED_MEMORY, directory.name)
    return directory / f"{crc32(subject.encode(errors='replace')):08x}.json"


def load_confirmation(path: Path) -> Confirmation | None:
    """Return the saved confirmation, or None if it is missing, damaged or from before a restart."""
    with suppress(OSError, msgspec.MsgspecError, UnicodeError):
        if is_private(path.parent):
            with path.open("rb") as file:
                saved = msgspec.json.decode(file.read(MAX_BYTES), type=_Saved)
            if saved.boot == boot_id():
                return saved.confirmation
    return None


def save_confirmation(path: Path, confirmation: Confirmation) -> None:
    """Save `confirmation`.

    Raises:
        OSError: the file cannot be written.
    """
    path.parent.mkdir(mode=PRIVATE, exist_ok=True)
    if not is_private(path.parent):
        raise PermissionError(f"another user can write to {path.parent}")
    replace_file(path, msgspec.json.encode(_Saved(boot_id(), confirmation)), prefix=f".{path.name}.")
