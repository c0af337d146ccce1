"""Stores the verdict of ``gossip ready --remember``, until the container or the machine restarts."""

import sys
import time
from contextlib import suppress
from pathlib import Path

import msgspec

from gossip.deploy.ready import Confirmation
from gossip.deploy_host.repeated_ready import link_path, read_private
from gossip.system.atomic_file import replace_file
from gossip.system.runtime_directory import boot_id, make_private

REJECTION_TIME = 300.0
"""Seconds for which a failed soak counts. That outlasts an orchestrator's retries, one of which may pass for
lack of requests. A container that is not replaced gets a new soak afterwards."""


class Rejection(msgspec.Struct, frozen=True):
    """A failed soak. `at` is on the monotonic clock."""

    reason: str
    at: float


class _Saved(msgspec.Struct):
    boot: str  # a pod keeps its /dev/shm when one of its containers restarts
    confirmation: Confirmation | None = None
    rejection: Rejection | None = None


def load_verdict(path: Path) -> Confirmation | Rejection | None:
    """Return the saved verdict, or None if it is missing, damaged, expired or from before a restart."""
    try:
        saved = msgspec.json.decode(read_private(str(path)), type=_Saved)
    except (OSError, msgspec.MsgspecError, UnicodeError):
        return None
    if saved.boot != boot_id():
        return None
    if saved.rejection is not None and time.monotonic() < saved.rejection.at + REJECTION_TIME:
        return saved.rejection
    return saved.confirmation


def save_verdict(path: Path, verdict: Confirmation | Rejection) -> None:
    """Save `verdict`.

    Raises:
        OSError: the file cannot be written.
    """
    if isinstance(verdict, Rejection):
        saved = _Saved(boot_id(), rejection=verdict)
    else:
        saved = _Saved(boot_id(), confirmation=verdict)
    make_private(path.parent)
    replace_file(path, msgspec.json.encode(saved), prefix=f".{path.name}.")


def link_command_line(path: Path) -> None:
    """Let `repeated_ready` find the confirmation at `path` from this process's command line.

    Often only the first check has ``--wait``, so the command line without that flag gets a link too.
    """
    for arguments in (sys.argv[1:], _without_wait(sys.argv[1:])):
        with suppress(OSError):  # the link exists, or the next check takes longer
            Path(link_path(arguments)).symlink_to(path.name)


def _without_wait(arguments: list[str]) -> list[str]:
    if "--wait" in arguments:
        index = arguments.index("--wait")
        return arguments[:index] + arguments[index + 2 :]
    return [argument for argument in arguments if not argument.startswith("--wait=")]
