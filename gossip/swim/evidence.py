"""The evidence for a suspicion or a failure: who reported it, and what this node's probes found.

The protocol does not use these values. They exist to explain a failure to an operator. A snapshot of the
evidence is taken when a suspicion starts, is confirmed, is refuted, or ends in a failure. See SWIM section
4.2 and Lifeguard sections 4.1 and 4.2.
"""

from enum import Enum

from msgspec import Struct


class Channel(Enum):
    """How the message that started a suspicion reached this node."""

    OWN_PROBE = "own probe"
    GOSSIP = "gossip"
    PUSH_PULL = "push/pull"


class Origin(Struct, frozen=True, gc=False):
    """Where a suspect message came from."""

    channel: Channel = Channel.GOSSIP
    sender: str = ""
    """The sender's name, or its ``host:port`` if it is not a known member.

    Empty for this node's own probe.
    """


class ProbeRecord(Struct, frozen=True, gc=False):
    """The details of a probe by this node that failed.

    A relay whose address does not match any member is listed as ``host:port``.
    """

    started: float
    """When the direct ping was sent, in monotonic seconds."""
    relays: tuple[str, ...]
    """The relays that were asked for an indirect ping. There are at most `indirect_checks` of them."""
    nacked: tuple[str, ...]
    """The relays that sent a nack. If other relays did not respond, this node's own link may be at fault."""
    deadline: float = 0.0
    """The time after which an ack no longer counted, in monotonic seconds."""
    health: int = 0
    """The local health score when the probe started. 0 is healthy, and higher scores extend the deadline."""
    stream: str | None = None
    """Why the TCP ping failed. Empty if it got no response, and None if no TCP ping was sent."""


class Evidence(Struct, frozen=True, gc=False):
    """Who reported a suspicion or a failure, and how the suspicion developed."""

    reporter: str = ""
    """The last member that reported the suspicion, confirmed it, or declared the failure.

    If the member refuted the suspicion or left the cluster, this is the member itself.
    """
    accuser: str = ""
    """The first member that reported the suspicion.

    Empty if there was no suspicion, or if the suspicion arrived by push/pull.
    """
    witnesses: tuple[str, ...] = ()
    """The members that confirmed the suspicion, in order of arrival."""
    suspected_at: float = 0.0
    """When the suspicion started on this node, in monotonic seconds. 0 if there was no suspicion."""
    probe: ProbeRecord | None = None
    """This node's most recent failed probe of the suspect, which may be the probe that started the suspicion.
    """
    origin: Origin = Origin()
    """How the suspicion reached this node."""
    deadline: float = 0.0
    """When the suspect must have refuted, in monotonic seconds.

    Each confirmation makes the deadline earlier.
    """
    minimum: float = 0.0
    """The suspicion timeout in seconds once all required confirmations have arrived."""
    confirmations: int = 0
    """How many confirmations reduce the timeout to `minimum`.

    With 0, the timeout is `minimum` from the start.
    """
    health: int = 0
    """This node's local health score when the suspicion started.

    Above 0, this node may have been at fault.
    """
    incarnation: int = 0
    """The incarnation that was suspected, died or left. After a refutation, the member's new incarnation."""
