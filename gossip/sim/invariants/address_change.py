"""Invariants for a member name that moves to another address, checked from outside the nodes.

A node accepts a new address for a name when pings to the old address get no reply and a ping to the new
address does. Observers cannot see packets, but they know where and since when each agent has been running.
That is enough to check two consequences of the rule:

- The new address must belong to an agent with that name, which started later than the agent at the old
  address.
- The move cannot happen before the pings to the old address have had time to expire.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from gossip.serf.effects import MemberFailed, MemberJoined, MemberLeft, MemberUpdated
from gossip.sim.driver import TIME_TOLERANCE
from gossip.sim.errors import InvariantViolationError
from gossip.sim.observer import Observer
from gossip.swim.reclaim import PING_SPACING, PINGS, PINGS_IF_ALIVE

if TYPE_CHECKING:
    from collections.abc import Sequence

    from gossip.serf.effects import Effect
    from gossip.sim.cluster import Cluster
    from gossip.sim.host import Host
    from gossip.swim.member import Member
    from gossip.wire.address import Address

ADDRESS_EVENTS = (MemberJoined, MemberUpdated, MemberFailed, MemberLeft)
"""The events that a node emits when a member's address changes, or when the member goes down or returns."""

PROBE_TIMEOUTS_IF_ALIVE = PING_SPACING * (PINGS_IF_ALIVE - 1) + 1
"""Duration of the pings, in probe timeouts, while the member at the old address is considered alive."""

PROBE_TIMEOUTS_IF_GONE = PING_SPACING * PINGS
"""Minimum duration of the pings, in probe timeouts, if the member is gone or is declared dead meanwhile."""


class AgentStarts(Struct):
    """When an agent with a given name was first and last started at a given address, in simulated time."""

    first: float
    latest: float
    others: dict[str, tuple[int, float]]  # for each running host: its `life` and its local time at `first`


class AddressRecord(Struct, frozen=True):
    """A copy of a row of the SWIM member table. `member` refers to the live row, which keeps changing."""

    member: Member
    address: Address
    is_gone: bool


class AddressChangeChecker(Observer):
    """Checks that a name moves only to a newer agent with that name, and only after pings have expired."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._agents: dict[tuple[str, Address], AgentStarts] = {}
        self._seen: dict[tuple[str, str], AddressRecord] = {}

    def started(self, host: Host, now: float) -> None:
        """Record the agent's address and start time, and discard the rows recorded for its previous run."""
        for key in [key for key in self._seen if key[0] == host.name]:
            del self._seen[key]
        agent = self._agents.get((host.name, host.address))
        if agent is None:
            others = {other.name: (other.life, now + other.offset) for other in self._cluster.up()}
            self._agents[host.name, host.address] = AgentStarts(now, now, others)
        else:
            agent.latest = now

    def told(self, host: Host, effects: Sequence[Effect], now: float) -> None:
        """Check each member named in `effects` whose address has changed."""
        assert host.node is not None
        for effect in effects:
            if not isinstance(effect, ADDRESS_EVENTS):
                continue
            name = effect.member.name
            member = host.node.swim.table.by_name.get(name)
            if member is None:
                continue
            before = self._seen.get((host.name, name))
            self._seen[host.name, name] = AddressRecord(member, member.address, member.is_gone)
            if before is not None and before.member is member and before.address != member.address:
                self._check(host, before, now)

    def _check(self, host: Host, before: AddressRecord, now: float) -> None:
        name, address = before.member.name, before.member.address
        detail = f"{host.name} moved {name} from {before.address} to {address}"
        old, new = self._agents.get((name, before.address)), self._agents.get((name, address))
        if new is None:
            raise InvariantViolationError("a name moves only to an agent with that name", detail, now)
        if old is not None and old.latest > new.latest:
            raise InvariantViolationError("a name moves only to a newer agent", detail, now)
        life, began = new.others.get(host.name, (0, 0.0))
        if life != host.life:
            return  # the observing agent started after the moved one, so its local time was not recorded
        timeouts = PROBE_TIMEOUTS_IF_GONE if before.is_gone else PROBE_TIMEOUTS_IF_ALIVE
        minimum = timeouts * self._cluster.config.swim.probe_timeout
        took = now + host.offset - began
        if took < minimum - TIME_TOLERANCE:
            detail = f"{detail} {took:g} s after it started, at the earliest after {minimum:g} s"
            raise InvariantViolationError(
                "a name moves only after pings to its old address expire", detail, now
            )
