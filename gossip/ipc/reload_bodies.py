"""The body of the ``reload`` command, which Serf does not have."""

from typing import Annotated

from gossip.ipc.schema import TEXT, TEXTS, Body, IpcField

RELOAD_REJECTED = "the last reload was rejected"
"""The warning in the status, until a reload succeeds."""


class ReloadResult(Body):
    """The result of a reload. If `rejected` has a reason, nothing has changed.

    `changed` names the settings that took effect, and `needs_restart` the other changed settings. `pending`
    says why HAProxy does not run the accepted settings yet.
    """

    rejected: Annotated[str, IpcField("Rejected", TEXT)] = ""
    changed: Annotated[tuple[str, ...], IpcField("Changed", TEXTS)] = ()
    needs_restart: Annotated[tuple[str, ...], IpcField("NeedsRestart", TEXTS)] = ()
    warnings: Annotated[tuple[str, ...], IpcField("Warnings", TEXTS)] = ()
    pending: Annotated[str, IpcField("Pending", TEXT)] = ""
