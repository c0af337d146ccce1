"""Stores the first success of ``gossip ready --remember``, until the container or the machine restarts."""

from contextlib import suppress
from pathlib import Path

import msgspec

from gossip.atomic_file import replace_file
from gossip.cli.repeated_ready import link_path, read_private, state_path
from gossip.deploy.ready import Confirmation
from gossip.runtime_directory import boot_id, make_private


class _Saved(msgspec.Struct):
    boot: str  # a pod keeps its /dev/shm when one of its containers restarts
    confirmation: Confirmation


def confirmation_path(subject: str) -> Path:
    """Return the file for `subject`, a text that identifies the agent and the services."""
    return Path(state_path(subject, ".json"))


def load_confirmation(path: Path) -> Confirmation | None:
    """Return the saved confirmation, or None if it is missing, damaged or from before a restart."""
    with suppress(OSError, msgspec.MsgspecError, UnicodeError):
        saved = msgspec.json.decode(read_private(str(path)), type=_Saved)
        if saved.boot == boot_id():
            return saved.confirmation
    return None


def save_confirmation(path: Path, confirmation: Confirmation) -> None:
    """Save `confirmation`.

    Raises:
        OSError: the file cannot be written.
    """
    make_private(path.parent)
    replace_file(path, msgspec.json.encode(_Saved(boot_id(), confirmation)), prefix=f".{path.name}.")


def link_command_line(path: Path) -> None:
    """Let `gossip.cli.repeated_ready` find the confirmation at `path` from this process's command line."""
    with suppress(OSError):  # the link exists, or the next check takes longer
        Path(link_path()).symlink_to(path.name)
