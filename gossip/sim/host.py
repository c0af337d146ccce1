"""The simulator's record of one host and the agent that runs on it.

A `Host` keeps its name and number while its agent stops and restarts. `Host.node` is None while the agent is
down. An agent that restarts at another address gets a new `Host`, as it would get a new container.
"""

from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum

from gossip.serf.node import SerfNode
from gossip.serf.saved_state import FIRST_START, SavedState
from gossip.sim.schedule import Action
from gossip.wire.address import Address

MAX_INBOX = 4096
"""Maximum number of messages queued for a paused agent. The rest are dropped, as by a full socket buffer."""
MAX_BACKLOG = 1024
"""Maximum number of packets queued for a slow agent."""


class PauseMode(Enum):
    """Whether an agent is paused, and which of its activities the pause stops."""

    NONE = "runs"
    IO = "keeps time, but neither sends nor receives"
    """Timers run, but I/O blocks before sending and after receiving (Lifeguard's anomaly, section 5.2)."""
    ALL = "stands still"
    """Timers and I/O both stop, as under SIGSTOP or in a frozen virtual machine."""


class StopReason(Enum):
    """The reason why no agent is running on a host. `NONE` means that the agent is running."""

    NONE = "up"
    CRASHED = "crashed"
    LEFT = "left"


@dataclass(slots=True, eq=False)
class Host:
    """One simulated host and its agent."""

    name: str
    number: int
    address: Address
    tags: Mapping[str, str]
    seeds: tuple[str, ...] = ()  # names of the hosts to join
    node: SerfNode | None = None
    life: int = 0  # number of times that the agent has been started
    stop_reason: StopReason = StopReason.CRASHED
    saved: SavedState = FIRST_START  # the snapshot from the agent's previous run
    drain: float = 0.0  # seconds between the leave intent and the leave broadcast
    is_off: bool = False  # the whole host is down, so it does not even refuse connections
    from_snapshot: bool = False  # the agent's current run started from the snapshot
    up_since: float = 0.0
    down_since: float = 0.0
    # The host's local time is the simulated time plus `offset`.
    offset: float = 0.0
    wall_offset: float = 0.0  # the same for its Unix time
    last_now: float = 0.0
    wake_at: float = 0.0  # simulated time of the only valid scheduled wake-up
    # State of process faults.
    stall: PauseMode = PauseMode.NONE
    inbox: list[Action] = field(default_factory=list)
    outbox: list[Action] = field(default_factory=list)
    cost: float = 0.0  # seconds that the agent takes to handle each packet
    busy_until: float = 0.0  # when a slow agent will have handled its queued packets
    waiting: int = 0  # number of packets queued for a slow agent
    is_flushing: bool = False  # true while the driver executes the node's effects
    # Used only when the agents share a machine (see `gossip.sim.cpu`).
    work: deque[tuple[Action, float]] = field(default_factory=deque)  # pending work, with its CPU cost
    is_ready: bool = False  # the agent is waiting for a CPU core, or is running on one
    # Open streams and traffic counters. The real agent's driver limits and counts the same things.
    outgoing: int = 0
    incoming: int = 0
    packets_sent: int = 0
    bytes_sent: int = 0
    packets_received: int = 0

    def local_time(self, now: float) -> float:
        """Convert the simulated time `now` to the time on this host's monotonic clock."""
        local = now + self.offset
        if local > self.last_now:  # noqa: PLR1730 - max() is slow, and this runs for every input
            self.last_now = local
        return self.last_now

    def postpone_receive(self, action: Action) -> None:
        """Postpone the handling of an incoming message until the pause ends."""
        if len(self.inbox) < MAX_INBOX:
            self.inbox.append(action)

    def postpone_send(self, action: Action) -> None:
        """Postpone an outgoing transmission until the pause ends."""
        if len(self.outbox) < MAX_INBOX:
            self.outbox.append(action)

    def __repr__(self) -> str:
        """Show the name, the address and whether the agent is running."""
        return f"<{self.name} {self.address} {self.stop_reason.value}>"
