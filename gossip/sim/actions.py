"""The actions that a scenario can contain: commands to agents, process faults and network faults.

Each kind of action is one Struct. In a scenario file, the actions are the ``[[acts]]`` tables, and the key
``do`` selects the kind. The key ``at`` is the time of the action, in seconds since the start of the run. Some
actions also have a duration in seconds (``for``). Without a duration they last until the fault phase ends.

`gossip.sim.executor` executes the actions.
"""

from typing import Annotated

from msgspec import Meta, Struct, field

from gossip.sim.network import LONGEST, Conditions, Seconds

Names = tuple[str, ...]
"""A selection of hosts. Each item is a host name, a range such as ``n3..n7``, or ``*`` for all hosts."""


class Act(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True, omit_defaults=True, tag_field="do"):
    """Base class of all actions. The action happens `at` seconds after the start of the run."""

    at: Seconds = 0.0


class ActWithDuration(Act, frozen=True, forbid_unknown_fields=True, kw_only=True, omit_defaults=True):
    """Base class of the actions that end automatically after a duration."""

    lasts: Seconds = field(default=0.0, name="for")


class Crash(Act, frozen=True, tag="crash"):
    """Kill the agent on `node` without a graceful leave.

    The host then refuses TCP connections. If `machine` is set, the whole host stops and does not respond at
    all.
    """

    node: str
    machine: bool = False


class Restart(Act, frozen=True, tag="restart"):
    """Start the agent on `node` again at the same address. If the agent is running, it is killed first."""

    node: str
    snapshot: bool = False  # restore the known members, as from Serf's snapshot file


class MassRestart(Act, frozen=True, tag="restart-all"):
    """Kill the agents on `nodes` at once, and restart each at a random time within `within` seconds."""

    nodes: Names
    within: Seconds = 1.0
    snapshot: bool = False


class Move(Act, frozen=True, tag="move"):
    """Replace the host `node` with a new host that has the same name, a new address and no saved state."""

    node: str
    to_address_of: str = ""  # reuse the address of this other host; if empty, use a new address


class LeaveCluster(Act, frozen=True, tag="leave"):
    """Make the agent on `node` leave gracefully. It drains for `drain` seconds after announcing the leave."""

    node: str
    drain: Seconds = 0.0


class ForceLeaveMember(Act, frozen=True, tag="force-leave"):
    """Make `node` declare that the failed member `about` has left. `prune` also removes the member."""

    node: str
    about: str
    prune: bool = False


class SetTags(Act, frozen=True, tag="tags"):
    """Make `node` announce new tags."""

    node: str
    tags: dict[str, str]


class SendUserEvent(Act, frozen=True, tag="event"):
    """Make `node` send a user event."""

    node: str
    name: str
    payload: str = ""


class JoinHosts(Act, frozen=True, tag="join"):
    """Make `node` join the hosts in `to`."""

    node: str
    to: Names


class PauseAgent(ActWithDuration, frozen=True, tag="pause"):
    """Stop the agent on `node` from sending and receiving. With `freeze`, its timers stop as well."""

    node: str
    freeze: bool = False


class Slow(ActWithDuration, frozen=True, tag="slow"):
    """Make the agent on `node` take `cost` seconds to handle each packet."""

    node: str
    cost: Seconds = 0.05


class Compute(ActWithDuration, frozen=True, tag="compute"):
    """Start CPU-bound programs that compete with the agents for the scenario's shared `machine`."""

    programs: Annotated[int, Meta(ge=1, le=10_000)] = 100


class Jump(Act, frozen=True, tag="clock-jump"):
    """Move the clock of the host `node` forward by `seconds`."""

    node: str
    seconds: Seconds


class StepWallClock(Act, frozen=True, tag="wall-clock"):
    """Step the wall clocks of `nodes` by `seconds`, which may be negative. The step is never undone."""

    nodes: Names
    seconds: Annotated[float, Meta(ge=-LONGEST, le=LONGEST)]


class LoseAddress(ActWithDuration, frozen=True, tag="lose-address"):
    """Take the address of `node` away, as when its DHCP lease is lost. The same address returns later."""

    node: str


class Partition(ActWithDuration, frozen=True, tag="partition"):
    """Drop all packets between the hosts in `one` and the hosts in `other`.

    By default, `other` is every host that is not in `one`. With `one_way`, only packets from `one` to `other`
    are dropped.
    """

    one: Names
    other: Names = ()
    one_way: bool = False


class Link(ActWithDuration, frozen=True, tag="link"):
    """Apply `conditions`, such as packet loss or delay, to the links from `sources` to `targets`."""

    sources: Names = field(default=("*",), name="from")
    targets: Names = field(default=("*",), name="to")
    both_ways: bool = False
    conditions: Conditions = Conditions()


class Heal(Act, frozen=True, tag="heal"):
    """End all network faults that are currently active."""


class OperatorCommand(Act, frozen=True, tag="order"):
    """Pass the text `what` to the observers, which interpret it. The cluster itself ignores the text."""

    what: str


AnyAction = (
    Crash
    | Restart
    | MassRestart
    | Move
    | LeaveCluster
    | ForceLeaveMember
    | SetTags
    | SendUserEvent
    | JoinHosts
    | PauseAgent
    | Slow
    | Compute
    | Jump
    | StepWallClock
    | LoseAddress
    | Partition
    | Link
    | Heal
    | OperatorCommand
)
