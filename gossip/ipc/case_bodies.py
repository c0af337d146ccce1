"""The bodies of the ``explain`` command, which reports why a member was suspected or declared failed.

Serf does not have this command. All times are whole milliseconds. Timestamps count from the Unix epoch.
"""

from typing import Annotated

from gossip.ipc.schema import FLAG, TEXT, TEXTS, U64, Body, IpcField, listed, nested, nullable


class Explain(Body):
    """A request for the recorded history of suspicions and failures of the member `node`."""

    node: Annotated[str, IpcField("Node", TEXT)]


class ProbeBody(Body):
    """A failed probe by the agent itself.

    `stream` is the reason why the TCP ping failed, and is empty if that ping got no response.
    """

    started: Annotated[int, IpcField("Started", U64)]
    duration: Annotated[int, IpcField("Duration", U64)]
    health: Annotated[int, IpcField("Health", U64)]
    relays: Annotated[tuple[str, ...], IpcField("Relays", TEXTS)]
    nacked: Annotated[tuple[str, ...], IpcField("Nacked", TEXTS)]
    is_stream_tried: Annotated[bool, IpcField("StreamTried", FLAG)]
    stream: Annotated[str, IpcField("Stream", TEXT)]


class EvidenceBody(Body):
    """The evidence for a suspicion. `channel` is "own probe", "gossip" or "push/pull"."""

    reporter: Annotated[str, IpcField("Reporter", TEXT)]
    accuser: Annotated[str, IpcField("Accuser", TEXT)]
    witnesses: Annotated[tuple[str, ...], IpcField("Witnesses", TEXTS)]
    channel: Annotated[str, IpcField("Channel", TEXT)]
    sender: Annotated[str, IpcField("Sender", TEXT)]
    timeout: Annotated[int, IpcField("Timeout", U64)]
    minimum: Annotated[int, IpcField("Minimum", U64)]
    confirmations: Annotated[int, IpcField("Confirmations", U64)]
    health: Annotated[int, IpcField("Health", U64)]
    probe: Annotated[ProbeBody | None, IpcField("Probe", nullable(nested(ProbeBody)))]


class HistoryEntryBody(Body):
    """One event in the member's history. `kind` is suspected, confirmed, refuted, failed, returned, etc."""

    kind: Annotated[str, IpcField("Kind", TEXT)]
    at: Annotated[int, IpcField("At", U64)]
    incarnation: Annotated[int, IpcField("Incarnation", U64)]
    address: Annotated[str, IpcField("Addr", TEXT)]
    evidence: Annotated[EvidenceBody | None, IpcField("Evidence", nullable(nested(EvidenceBody)))]


class Explanation(Body):
    """The response to ``explain``.

    `is_known` is True if the name is in the agent's member list. `forgotten` is the number of older entries
    that have been dropped from the history.
    """

    node: Annotated[str, IpcField("Node", TEXT)] = ""
    observer: Annotated[str, IpcField("Observer", TEXT)] = ""
    now: Annotated[int, IpcField("Now", U64)] = 0
    is_known: Annotated[bool, IpcField("Known", FLAG)] = False
    status: Annotated[str, IpcField("Status", TEXT)] = ""
    is_suspect: Annotated[bool, IpcField("Suspect", FLAG)] = False
    forgotten: Annotated[int, IpcField("Forgotten", U64)] = 0
    entries: Annotated[tuple[HistoryEntryBody, ...], IpcField("Entries", listed(HistoryEntryBody))] = ()
