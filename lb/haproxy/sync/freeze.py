"""The state of ``gossip-lb freeze``, which is stored in ``.lb.frozen`` and so survives restarts.

While the load balancer is frozen, no configuration is applied, except one that an operator rolls back to.
"""

import time

from msgspec import Struct

from lb.haproxy.files.config_file import ConfigFile
from lb.state_files.directory import SwapError
from lb.state_files.state_file import StateFile

FREEZE_NAME = ".lb.frozen"


class Freeze(Struct, frozen=True):
    """When the load balancer was frozen, in milliseconds since 1970, and why."""

    since: int
    reason: str

    def __str__(self) -> str:
        """Return a description for operators, with the command that ends the freeze."""
        return f"frozen: {self.reason}; run 'gossip-lb unfreeze' to resume"


def read_freeze(file: ConfigFile) -> Freeze | None:
    """Return the freeze of a previous run. A damaged file counts as a freeze. This function blocks."""
    try:
        return StateFile(file.files, FREEZE_NAME, Freeze).load()
    except SwapError as error:
        return Freeze(0, str(error))


def write_freeze(file: ConfigFile, reason: str) -> Freeze:
    """Store and return a freeze that begins now. This function blocks.

    Raises:
        SwapError: the file cannot be written.
    """
    freeze = Freeze(round(time.time() * 1000), reason)
    StateFile(file.files, FREEZE_NAME, Freeze).save(freeze)
    return freeze


def remove_freeze(file: ConfigFile) -> None:
    """Delete the stored freeze.

    Raises:
        OSError: the file cannot be deleted.
    """
    StateFile(file.files, FREEZE_NAME, Freeze).remove()
