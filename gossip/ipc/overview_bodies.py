"""The bodies of the ``overview`` command, which returns a snapshot of an agent's view of its cluster.

Serf does not have this command. Timestamps are whole milliseconds since the Unix epoch. Round-trip times are
in microseconds.
"""

from collections.abc import Mapping
from typing import Annotated

from gossip.ipc.case_bodies import ToldEntry
from gossip.ipc.layout import FLAG, TAGS, TEXT, TEXTS, U64, Body, Wire, listed, nested, nullable


class Suspected(Body):
    """A suspicion that is in progress.

    `witnesses` are the members that have confirmed the suspicion. With `needed` confirmations, the timeout
    drops to its minimum. `accuser` is empty if the suspicion arrived by push/pull, which does not name the
    accuser.
    """

    accuser: Annotated[str, Wire("Accuser", TEXT)]
    witnesses: Annotated[tuple[str, ...], Wire("Witnesses", TEXTS)]
    needed: Annotated[int, Wire("Needed", U64)]
    since: Annotated[int, Wire("Since", U64)]
    deadline: Annotated[int, Wire("Deadline", U64)]


class Standing(Body):
    """The state of one member.

    `since` is when the member entered its `status`. `suspicion` is None unless the member is a suspect.
    `round_trip` is None if the round-trip time is unknown.
    """

    name: Annotated[str, Wire("Name", TEXT)]
    address: Annotated[str, Wire("Addr", TEXT)]
    status: Annotated[str, Wire("Status", TEXT)]
    since: Annotated[int, Wire("Since", U64)]
    suspicion: Annotated[Suspected | None, Wire("Suspicion", nullable(nested(Suspected)))]
    round_trip: Annotated[int | None, Wire("RTT", nullable(U64))]
    tags: Annotated[Mapping[str, str], Wire("Tags", TAGS)]


class Happening(Body):
    """One event in the cluster's timeline: a member's name, and an entry from that member's history."""

    member: Annotated[str, Wire("Member", TEXT)]
    entry: Annotated[ToldEntry, Wire("Entry", nested(ToldEntry))]


class Opinion(Body):
    """A disagreement: the peer `observer` reports a different `status` for `member` than this agent.

    The status "none" means that the peer does not know the member.
    """

    observer: Annotated[str, Wire("Observer", TEXT)]
    member: Annotated[str, Wire("Member", TEXT)]
    status: Annotated[str, Wire("Status", TEXT)]


class Agreement(Body):
    """Whether all peers agree with this agent about the most recent membership changes.

    `is_known` is True once the peers have been queried about all of those changes.
    """

    is_known: Annotated[bool, Wire("Known", FLAG)] = False
    peers: Annotated[int, Wire("Peers", U64)] = 0
    differing: Annotated[tuple[Opinion, ...], Wire("Differing", listed(Opinion))] = ()
    silent: Annotated[tuple[str, ...], Wire("Silent", TEXTS)] = ()


class Overview(Body):
    """The response to ``overview``. `events` holds the most recent events, newest first."""

    observer: Annotated[str, Wire("Observer", TEXT)] = ""
    now: Annotated[int, Wire("Now", U64)] = 0
    health: Annotated[int, Wire("Health", U64)] = 0
    members: Annotated[tuple[Standing, ...], Wire("Members", listed(Standing))] = ()
    events: Annotated[tuple[Happening, ...], Wire("Events", listed(Happening))] = ()
    agreement: Annotated[Agreement, Wire("Agreement", nested(Agreement))] = Agreement()
