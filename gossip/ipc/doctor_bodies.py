"""The bodies of the ``doctor`` and ``notes`` commands, which report problems that an agent has diagnosed.

Serf does not have these commands.
"""

from typing import Annotated

from gossip.ipc.overview_bodies import HoldOverview
from gossip.ipc.schema import TEXT, TEXTS, U64, Body, IpcField, listed


class DoctorFinding(Body):
    """One diagnosed problem.

    `check` names the kind of problem. `peer` and `direction` are empty if they do not apply.
    """

    severity: Annotated[str, IpcField("Severity", TEXT)]
    check: Annotated[str, IpcField("Check", TEXT)]
    peer: Annotated[str, IpcField("Peer", TEXT)]
    direction: Annotated[str, IpcField("Direction", TEXT)]
    seen: Annotated[str, IpcField("Seen", TEXT)]
    remedy: Annotated[str, IpcField("Remedy", TEXT)]


class Notes(Body):
    """The response to ``notes``: likely causes of an incident, each with its remedy."""

    texts: Annotated[tuple[str, ...], IpcField("Notes", TEXTS)] = ()


class Diagnosis(Body):
    """The response to ``doctor``: the findings, and that `examined` out of `peers` live peers were tested.

    `holds` lists the holds of all members. `now` is the agent's time, in milliseconds since the Unix epoch.
    `notices` are findings that a working cluster can have, so they do not make ``gossip doctor`` fail.
    """

    observer: Annotated[str, IpcField("Observer", TEXT)] = ""
    examined: Annotated[int, IpcField("Examined", U64)] = 0
    peers: Annotated[int, IpcField("Peers", U64)] = 0
    findings: Annotated[tuple[DoctorFinding, ...], IpcField("Findings", listed(DoctorFinding))] = ()
    holds: Annotated[tuple[HoldOverview, ...], IpcField("Holds", listed(HoldOverview))] = ()
    now: Annotated[int, IpcField("Now", U64)] = 0
    notices: Annotated[tuple[DoctorFinding, ...], IpcField("Notices", listed(DoctorFinding))] = ()
