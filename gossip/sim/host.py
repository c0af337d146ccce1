"""The simulator's record of one host and the agent that runs on it.

A `Host` keeps its name and number while its agent stops and restarts. `Host.node` is None while the agent is
down. An agent that restarts at another address gets a new `Host`, as it would get a new container.
"""

from __future__ import annotations

from collections import deque
from enum import Enum
from typing import TYPE_CHECKING

from gossip.serf.saved_state import FIRST_START

if TYPE_CHECKING:
    from collections.abc import Mapping
    from random import Random

    from gossip.serf.node import SerfNode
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

    @property
    def is_running_timers(self) -> bool:
        """Whether the agent's timers still fire."""
        return self is not PauseMode.ALL


class StopReason(Enum):
    """The reason why no agent is running on a host. `NONE` means that the agent is running."""

    NONE = "up"
    CRASHED = "crashed"
    LEFT = "left"


class Host:
    """One simulated host and its agent."""

    __slots__ = (
        "address",
        "busy_until",
        "bytes_sent",
        "cost",
        "down_since",
        "drain",
        "from_snapshot",
        "inbox",
        "incoming",
        "is_flushing",
        "is_off",
        "is_ready",
        "last_now",
        "life",
        "name",
        "node",
        "number",
        "offset",
        "outbox",
        "outgoing",
        "packets_received",
        "packets_sent",
        "rng",
        "saved",
        "seeds",
        "stall",
        "stop_reason",
        "tags",
        "up_since",
        "waiting",
        "wake_at",
        "wall_offset",
        "work",
    )

    def __init__(self, name: str, number: int, address: Address, tags: Mapping[str, str]) -> None:
        self.name = name
        self.number = number
        self.address = address
        self.tags = tags
        self.seeds: tuple[str, ...] = ()  # names of the hosts to join
        self.node: SerfNode | None = None
        self.rng: Random | None = None
        self.life = 0  # number of times that the agent has been started
        self.stop_reason = StopReason.CRASHED
        self.saved = FIRST_START  # the snapshot from the agent's previous run
        self.drain = 0.0  # seconds between the leave intent and the leave broadcast
        self.is_off = False  # the whole host is down, so it does not even refuse connections
        self.from_snapshot = False  # the agent's current run started from the snapshot
        self.up_since = 0.0
        self.down_since = 0.0
        # The host's local time is the simulated time plus `offset`.
        self.offset = 0.0
        self.wall_offset = 0.0  # the same for its Unix time
        self.last_now = 0.0
        self.wake_at = 0.0  # simulated time of the only valid scheduled wake-up
        # State of process faults.
        self.stall = PauseMode.NONE
        self.inbox: list[Action] = []
        self.outbox: list[Action] = []
        self.cost = 0.0  # seconds that the agent takes to handle each packet
        self.busy_until = 0.0  # when a slow agent will have handled its queued packets
        self.waiting = 0  # number of packets queued for a slow agent
        self.is_flushing = False  # true while the driver executes the node's effects
        # Used only when the agents share a machine (see `gossip.sim.cpu`).
        self.work: deque[tuple[Action, float]] = deque()  # pending work, with its CPU cost
        self.is_ready = False  # the agent is waiting for a CPU core, or is running on one
        # Open streams and traffic counters. The real agent's driver limits and counts the same things.
        self.outgoing = 0
        self.incoming = 0
        self.packets_sent = 0
        self.bytes_sent = 0
        self.packets_received = 0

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
