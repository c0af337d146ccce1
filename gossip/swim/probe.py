"""The state of one probe: which pings were sent, and which responses arrived.

A probe starts with a direct ping. If the ack is late, indirect pings and a TCP ping follow (SWIM section 3.1,
Lifeguard section 4.1). `Probe` only records what happens. `FailureDetector` sends the pings and decides when
to evaluate the result.
"""

from dataclasses import dataclass, field

from gossip.swim.evidence import ProbeRecord
from gossip.swim.member import Member
from gossip.wire.address import Address

MAX_REASON_LENGTH = 200
"""The failure reason of a TCP ping is truncated to this many characters, because a peer may control the text.
"""

ACCEPTED = "no answer, but the host accepts streams"
"""The failure reason that is recorded if the target's host accepts the TCP connection but no ack follows."""


@dataclass(slots=True, eq=False, repr=False)
class Probe:
    """A probe in progress for one target."""

    target: Member
    seq: int
    started: float
    deadline: float
    health: int = 0  # this node's local health score, which extended the deadline
    lag: float = 0.0  # this node's timer lag, which also extended the deadline
    address: Address = field(init=False)
    # The target's incarnation at the start. A newer incarnation seen later must not be suspected.
    incarnation: int = field(init=False)
    is_refused: bool = False  # the host refused the TCP connection, so no agent is listening
    _is_acked: bool = False
    _is_answered_by_stream: bool = False
    _is_host_up: bool = False  # the host accepted the TCP connection, whether or not an ack followed
    _relays: dict[Address, str] = field(default_factory=dict)  # names of the relays by address
    # Why the TCP ping failed. Empty while there is no response, and None if no TCP ping was sent.
    _stream: str | None = None
    _nacks_expected: int = 0
    _nacks: list[Address] = field(default_factory=list)  # the distinct source addresses of the nacks received

    def __post_init__(self) -> None:
        self.address = self.target.address
        self.incarnation = self.target.incarnation

    def add_relay(self, relay: Member, *, can_nack: bool) -> None:
        """Record that `relay` was asked for an indirect ping.

        With `can_nack`, the relay is expected to send a nack if the target does not respond.
        """
        self._relays[relay.address] = relay.name
        self._nacks_expected += can_nack

    def receive_ack(self) -> None:
        """Record a direct or relayed ack."""
        self._is_acked = True

    def receive_nack(self, source: Address) -> None:
        """Record a nack, which shows that a relay is alive and that this node can reach it.

        Each source address counts once, even if the network duplicates the packet. The source does not have
        to match a relay's advertised address, because a relay can have several addresses.
        """
        is_expected = len(self._nacks) < self._nacks_expected
        if is_expected and source not in self._nacks:
            self._nacks.append(source)

    def receive_stream_ack(self) -> None:
        """Record an ack over TCP, which shows that the target is alive even if UDP is blocked."""
        self._is_answered_by_stream = True

    def record_stream_ping(self) -> None:
        """Record that a TCP ping was sent to the target."""
        self._stream = ""

    def receive_stream_accepted(self) -> None:
        """Record that the target's host accepted the TCP connection. The target may just be slow."""
        self._is_host_up = True
        self._stream = ACCEPTED

    def receive_stream_failure(self, reason: str, *, refused: bool) -> None:
        """Record why the TCP ping failed, and whether the target's host `refused` the connection."""
        self._stream = reason[:MAX_REASON_LENGTH]
        self.is_refused = refused

    @property
    def is_acked(self) -> bool:
        """Whether the target acked over UDP, directly or through a relay."""
        return self._is_acked

    @property
    def succeeded(self) -> bool:
        """Whether the target acked over UDP or TCP."""
        return self._is_acked or self._is_answered_by_stream

    @property
    def is_target_absent(self) -> bool:
        """Whether the probe shows that the target's process is absent, and not merely slow.

        This is the case if the host refused the TCP connection. It is also the case if the connection attempt
        got no response, while a nack shows that this node's own network works.
        """
        if self.succeeded or self._is_host_up:
            return False
        return self.is_refused or (self._stream == "" and bool(self._nacks))

    @property
    def all_relays_nacked(self) -> bool:
        """Whether every relay has sent a nack, so that no further response is expected."""
        return 0 < self._nacks_expected == len(self._relays) == len(self._nacks)

    @property
    def health_delta(self) -> int:
        """The change to the local health score: -1 on success, otherwise the number of missing nacks.

        If no relay supports nacks, a failed probe counts as 1. A refused connection counts as 0, because the
        refusal shows that this node's network works.
        """
        if self.succeeded:
            return -1
        if self.is_refused:
            return 0
        return self._nacks_expected - len(self._nacks) if self._nacks_expected else 1

    def record(self) -> ProbeRecord:
        """Return the evidence record for this probe after it has failed."""
        nacked = tuple(self._relays.get(source, str(source)) for source in self._nacks)
        relays = tuple(self._relays.values())
        return ProbeRecord(self.started, relays, nacked, self.deadline, self.health, self._stream)
