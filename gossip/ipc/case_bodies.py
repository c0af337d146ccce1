"""The bodies of the ``explain`` command, which reports why a member was suspected or declared failed.

Serf does not have this command. All times are whole milliseconds. Timestamps count from the Unix epoch.
"""

from typing import Annotated

from gossip.ipc.layout import FLAG, TEXT, TEXTS, U64, Body, Wire, listed, nested, nullable


class Explain(Body):
    """A request for the recorded history of suspicions and failures of the member `node`."""

    node: Annotated[str, Wire("Node", TEXT)]


class ToldProbe(Body):
    """A failed probe by the agent itself.

    `stream` is the reason why the TCP ping failed, and is empty if that ping got no response.
    """

    started: Annotated[int, Wire("Started", U64)]
    duration: Annotated[int, Wire("Duration", U64)]
    health: Annotated[int, Wire("Health", U64)]
    relays: Annotated[tuple[str, ...], Wire("Relays", TEXTS)]
    nacked: Annotated[tuple[str, ...], Wire("Nacked", TEXTS)]
    is_stream_tried: Annotated[bool, Wire("StreamTried", FLAG)]
    stream: Annotated[str, Wire("Stream", TEXT)]


class ToldEvidence(Body):
    """The evidence for a suspicion. `channel` is "own probe", "gossip" or "push/pull"."""

    reporter: Annotated[str, Wire("Reporter", TEXT)]
    accuser: Annotated[str, Wire("Accuser", TEXT)]
    witnesses: Annotated[tuple[str, ...], Wire("Witnesses", TEXTS)]
    channel: Annotated[str, Wire("Channel", TEXT)]
    sender: Annotated[str, Wire("Sender", TEXT)]
    timeout: Annotated[int, Wire("Timeout", U64)]
    minimum: Annotated[int, Wire("Minimum", U64)]
    confirmations: Annotated[int, Wire("Confirmations", U64)]
    health: Annotated[int, Wire("Health", U64)]
    probe: Annotated[ToldProbe | None, Wire("Probe", nullable(nested(ToldProbe)))]


class ToldEntry(Body):
    """One event in the member's history. `kind` is suspected, confirmed, refuted, failed, returned, etc."""

    kind: Annotated[str, Wire("Kind", TEXT)]
    at: Annotated[int, Wire("At", U64)]
    incarnation: Annotated[int, Wire("Incarnation", U64)]
    address: Annotated[str, Wire("Addr", TEXT)]
    evidence: Annotated[ToldEvidence | None, Wire("Evidence", nullable(nested(ToldEvidence)))]


class Explanation(Body):
    """The response to ``explain``.

    `is_known` is True if the name is in the agent's member list. `forgotten` is the number of older entries
    that have been dropped from the history.
    """

    node: Annotated[str, Wire("Node", TEXT)] = ""
    observer: Annotated[str, Wire("Observer", TEXT)] = ""
    now: Annotated[int, Wire("Now", U64)] = 0
    is_known: Annotated[bool, Wire("Known", FLAG)] = False
    status: Annotated[str, Wire("Status", TEXT)] = ""
    is_suspect: Annotated[bool, Wire("Suspect", FLAG)] = False
    forgotten: Annotated[int, Wire("Forgotten", U64)] = 0
    entries: Annotated[tuple[ToldEntry, ...], Wire("Entries", listed(ToldEntry))] = ()
