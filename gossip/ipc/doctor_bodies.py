"""The bodies of the ``doctor`` command, which reports problems that an agent has diagnosed.

Serf does not have this command.
"""

from typing import Annotated

from gossip.ipc.layout import TEXT, U64, Body, Wire, listed


class Finding(Body):
    """One diagnosed problem.

    `check` names the kind of problem. `peer` and `direction` are empty if they do not apply.
    """

    severity: Annotated[str, Wire("Severity", TEXT)]
    check: Annotated[str, Wire("Check", TEXT)]
    peer: Annotated[str, Wire("Peer", TEXT)]
    direction: Annotated[str, Wire("Direction", TEXT)]
    seen: Annotated[str, Wire("Seen", TEXT)]
    remedy: Annotated[str, Wire("Remedy", TEXT)]


class Diagnosis(Body):
    """The response to ``doctor``: the findings, and that `examined` out of `peers` live peers were tested."""

    observer: Annotated[str, Wire("Observer", TEXT)] = ""
    examined: Annotated[int, Wire("Examined", U64)] = 0
    peers: Annotated[int, Wire("Peers", U64)] = 0
    findings: Annotated[tuple[Finding, ...], Wire("Findings", listed(Finding))] = ()
