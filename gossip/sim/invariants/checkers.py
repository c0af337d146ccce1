"""Invariants of the protocol that must hold at all times, under any network fault.

Each invariant is checked by its own `Observer`, which inspects the nodes from outside and raises
`InvariantViolationError` on a violation. A checker has two opportunities to run. When a node emits an event,
the checker examines only the data that the event concerns. Once per simulated second, it can examine whole
tables.

A *row* is one member's entry in a node's SWIM member table. The *owner* of a row is the member that the row
describes. More invariants are in `gossip.sim.invariants.leave`.

`AddressChangeChecker` checks a member name that moves to another address. A node accepts a new address for a
name when pings to the old address get no reply and a ping to the new address does. Observers cannot see
packets, but they know where and since when each agent has been running. That is enough to check two
consequences of the rule:

- The new address must belong to an agent with that name, which started later than the agent at the old
  address.
- The move cannot happen before the pings to the old address have had time to expire.
"""

from collections import Counter
from collections.abc import Sequence
from math import ceil, exp, inf

from msgspec import Struct

from gossip.serf.effects import (
    Effect,
    MemberEvent,
    MemberFailed,
    MemberJoined,
    MemberLeaving,
    MemberLeft,
    MemberReaped,
    MemberUpdated,
    UserEventReceived,
)
from gossip.serf.members import MemberStatus
from gossip.serf.node import SerfNode
from gossip.serf.tags import is_balancer
from gossip.sim.cluster import Cluster
from gossip.sim.driver import TIME_TOLERANCE
from gossip.sim.errors import InvariantViolationError
from gossip.sim.host import Host, PauseMode
from gossip.sim.invariants.leave import LeaveChecker
from gossip.sim.observer import Observer
from gossip.swim.config import MAX_RECIPIENTS, SwimConfig, fast_fanout
from gossip.swim.detector import MAX_CHECKS
from gossip.swim.fast_gossip import MAX_BURST_ROUNDS
from gossip.swim.member import Member
from gossip.swim.reclaim import MAX_CLAIMS, PING_SPACING, PINGS, PINGS_IF_ALIVE
from gossip.wire.address import Address
from gossip.wire.messages import MemberState

FIXED_TIMERS = 14
"""Upper bound on a node's timers that are not tied to another member, such as gossip, probe and reap."""

OVERDUE = 1.0
"""Seconds by which an agent that is not paused may miss its next deadline."""

ADDRESS_EVENTS = (MemberJoined, MemberUpdated, MemberFailed, MemberLeft)
"""The events that a node emits when a member's address changes, or when the member goes down or returns."""

PROBE_TIMEOUTS_IF_ALIVE = PING_SPACING * (PINGS_IF_ALIVE - 1) + 1
"""Duration of the pings, in probe timeouts, while the member at the old address is considered alive."""

PROBE_TIMEOUTS_IF_GONE = PING_SPACING * PINGS
"""Minimum duration of the pings, in probe timeouts, if the member is gone or is declared dead meanwhile."""


class NodeChecker(Observer):
    """Base class of the checkers that examine each running node once per second."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    def ticked(self, now: float) -> None:
        """Check all running nodes."""
        for host in self._cluster.up():
            assert host.node is not None
            self.check(host, host.node, now)

    def check(self, host: Host, node: SerfNode, now: float) -> None:
        """Check the `node` that runs on `host`."""


class AgentStarts(Struct):
    """When an agent with a given name was last started at a given address, in simulated time."""

    latest: float
    others: dict[str, tuple[int, float]]  # each running host's `life` and local time at the first start


class Row(Struct, frozen=True):
    """A copy of a row of the SWIM member table. `member` refers to the live row, which keeps changing."""

    member: Member
    incarnation: int
    state: MemberState
    address: Address
    meta: bytes

    def __str__(self) -> str:
        """Return the state, incarnation and address for an error message."""
        return f"{self.state.name.lower()} at incarnation {self.incarnation} and {self.address}"


class AddressChangeChecker(Observer):
    """Checks that a name moves only to a newer agent with that name, and only after pings have expired."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._agents: dict[tuple[str, Address], AgentStarts] = {}
        self._seen: dict[tuple[str, str], Row] = {}

    def started(self, host: Host, now: float) -> None:
        """Record the agent's address and start time, and discard the rows recorded for its previous run."""
        for key in [key for key in self._seen if key[0] == host.name]:
            del self._seen[key]
        agent = self._agents.get((host.name, host.address))
        if agent is None:
            others = {other.name: (other.life, now + other.offset) for other in self._cluster.up()}
            self._agents[host.name, host.address] = AgentStarts(now, others)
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
            row = Row(member, member.incarnation, member.state, member.address, member.alive.meta)
            self._seen[host.name, name] = row
            if before is not None and before.member is member and before.address != member.address:
                self._check(host, before, now)

    def _check(self, host: Host, before: Row, now: float) -> None:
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
        timeouts = PROBE_TIMEOUTS_IF_GONE if before.state >= MemberState.DEAD else PROBE_TIMEOUTS_IF_ALIVE
        minimum = timeouts * self._cluster.config.swim.probe_timeout
        took = now + host.offset - began
        if took < minimum - TIME_TOLERANCE:
            detail = f"{detail} {took:g} s after it started, at the earliest after {minimum:g} s"
            raise InvariantViolationError(
                "a name moves only after pings to its old address expire", detail, now
            )


def all_checkers(cluster: Cluster) -> list[Observer]:
    """Return one instance of every invariant checker for `cluster`."""
    return [
        PrecedenceChecker(cluster),
        AddressChangeChecker(cluster),
        LamportChecker(cluster),
        EventDeliveryChecker(),
        LimitChecker(cluster),
        TableConsistencyChecker(cluster),
        SuspicionChecker(cluster),
        RetransmitLimitChecker(cluster),
        PacketRateChecker(cluster),
        LeaveChecker(cluster),
    ]


class PrecedenceChecker(Observer):
    """Checks SWIM's precedence rules in every node's member table.

    - Within one incarnation, a member's state only advances from alive to suspect to dead.
    - Within one incarnation, a member's metadata does not change.
    - Only the member itself raises its incarnation.

    There are two exceptions. Rows of dead and left members are deleted after a while, and a new row for the
    same name may start in any state. A name that moves to another address may do so with any incarnation (see
    `AddressChangeChecker`).
    """

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._rows: dict[tuple[str, str], Row] = {}
        self._announced: dict[str, int] = {}  # each member's highest incarnation before its last restart

    def started(self, host: Host, now: float) -> None:
        """Discard the rows recorded for `host`, because a restarted agent has an empty table."""
        for key in [key for key in self._rows if key[0] == host.name]:
            del self._rows[key]

    def stopped(self, host: Host, now: float) -> None:
        """Record the highest incarnation that the stopping agent has announced."""
        self._announced[host.name] = self._highest_incarnation(host.name)

    def told(self, host: Host, effects: Sequence[Effect], now: float) -> None:
        """Compare the row of each member named in `effects` with the previous copy of that row."""
        for effect in effects:
            if isinstance(effect, MemberEvent) and not isinstance(effect, MemberReaped):
                self._check(host, effect.member.name, now)

    def _check(self, host: Host, name: str, now: float) -> None:
        assert host.node is not None
        member = host.node.swim.table.by_name.get(name)
        if member is None:
            return
        key = (host.name, name)
        row = Row(member, member.incarnation, member.state, member.address, member.alive.meta)
        before = self._rows.get(key)
        self._rows[key] = row
        if member.incarnation > self._highest_incarnation(name):
            detail = f"{host.name} lists {name} at incarnation {member.incarnation}, which it never announced"
            raise InvariantViolationError("only a member itself raises its incarnation", detail, now)
        if before is not None and not _is_valid_transition(before, row):
            detail = f"{host.name} listed {name} as {before}, then {row}"
            raise InvariantViolationError(
                "a member's state never regresses within an incarnation", detail, now
            )
        if before is not None and not _has_consistent_metadata(before, row):
            detail = f"{host.name} listed {name} as {before}, then with different metadata"
            raise InvariantViolationError("metadata never changes within an incarnation", detail, now)

    def _highest_incarnation(self, name: str) -> int:
        host = self._cluster.hosts.get(name)
        present = host.node.swim.table.me.incarnation if host is not None and host.node is not None else 0
        return max(present, self._announced.get(name, 0))


def _is_valid_transition(before: Row, after: Row) -> bool:
    if before.member is not after.member:
        # Only the rows of dead and left members are ever deleted.
        return before.member.state >= MemberState.DEAD
    if before.address != after.address:
        return True  # the member moved to another address
    if after.incarnation != before.incarnation:
        return after.incarnation > before.incarnation
    return after.state >= before.state


def _has_consistent_metadata(before: Row, after: Row) -> bool:
    if before.member is not after.member or before.address != after.address:
        return True
    return before.incarnation != after.incarnation or before.meta == after.meta


class LamportChecker(NodeChecker):
    """Checks that Lamport clocks, and the Lamport time of each member's status, never decrease.

    An agent that restarts from a snapshot keeps its clocks. Without a snapshot, its clocks start over.
    """

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self._clocks: dict[str, tuple[int, ...]] = {}
        self._statuses: dict[tuple[str, str], int] = {}

    def started(self, host: Host, now: float) -> None:
        """Discard the values recorded for `host`, except for clocks that a snapshot restores."""
        if not host.from_snapshot:
            self._clocks.pop(host.name, None)
        for key in [key for key in self._statuses if key[0] == host.name]:
            del self._statuses[key]

    def told(self, host: Host, effects: Sequence[Effect], now: float) -> None:
        """Check the status time of each member named in `effects`."""
        for effect in effects:
            if isinstance(effect, MemberReaped):
                self._statuses.pop((host.name, effect.member.name), None)
            elif isinstance(effect, MemberEvent):
                key = (host.name, effect.member.name)
                ltime = effect.member.status_ltime
                if ltime < self._statuses.get(key, 0):
                    detail = f"{host.name} has {ltime} for {effect.member.name} after {self._statuses[key]}"
                    raise InvariantViolationError("the Lamport time of a status never decreases", detail, now)
                self._statuses[key] = ltime

    def check(self, host: Host, node: SerfNode, now: float) -> None:
        """Check the Lamport clocks of `node`."""
        stats = node.stats()
        clocks = tuple(int(stats[key]) for key in ("member_time", "event_time", "query_time"))
        before = self._clocks.get(host.name, (1, 1, 1))
        if any(later < earlier for later, earlier in zip(clocks, before, strict=True)):
            detail = f"{host.name} has {clocks} after {before}"
            raise InvariantViolationError("Lamport clocks never decrease", detail, now)
        self._clocks[host.name] = clocks


class EventDeliveryChecker(Observer):
    """Checks that a node delivers each user event at most once, even across restarts from a snapshot."""

    def __init__(self) -> None:
        self._delivered: dict[str, set[tuple[int, str, bytes]]] = {}

    def started(self, host: Host, now: float) -> None:
        """Discard the events recorded for `host`, unless its agent starts from a snapshot."""
        if not host.from_snapshot or host.name not in self._delivered:
            self._delivered[host.name] = set()

    def told(self, host: Host, effects: Sequence[Effect], now: float) -> None:
        """Check that no user event in `effects` has been delivered before."""
        for effect in effects:
            if isinstance(effect, UserEventReceived):
                event = (effect.event.ltime, effect.event.name, effect.event.payload)
                if event in self._delivered[host.name]:
                    detail = f"{host.name} received {event[1]!r} of time {event[0]} twice"
                    raise InvariantViolationError("a user event is delivered at most once", detail, now)
                self._delivered[host.name].add(event)


class LimitChecker(NodeChecker):
    """Checks that every queue, table and timer heap stays within its limit and no deadline is overdue."""

    def check(self, host: Host, node: SerfNode, now: float) -> None:
        """Check the sizes and the next deadline of `node`."""
        for what, size, bound in _sizes(node):
            if size > bound:
                detail = f"{host.name} has {size} {what}, at most {bound} allowed"
                raise InvariantViolationError("all sizes stay within their limits", detail, now)
        self._check_deadline(host, node, now)

    def _check_deadline(self, host: Host, node: SerfNode, now: float) -> None:
        deadline = node.next_deadline()
        if deadline == inf:
            raise InvariantViolationError(
                "a running node always has a timer", f"{host.name} has no timer", now
            )
        is_late = deadline < now + host.offset - host.cost - OVERDUE
        if is_late and host.stall is not PauseMode.ALL and not host.is_ready:
            detail = f"{host.name} should have been woken at {deadline - host.offset:.3f}"
            raise InvariantViolationError("no deadline is overdue", detail, now)


def _sizes(node: SerfNode) -> list[tuple[str, int, int]]:
    swim, config, stats = node.swim, node.config, node.stats()
    rows, members = len(swim.table), int(stats["members"])
    relays, reclaims = len(swim.detector.relays), len(swim.reclaims)
    checks = len(swim.detector.checks)
    timers = FIXED_TIMERS + len(swim.view.suspicions) + relays + reclaims + 3 * members + 2 * checks
    queues = [
        (f"broadcasts in the {kind} queue", int(stats[f"{kind}_queue"]), config.max_queue_depth)
        for kind in ("intent", "event", "query")
    ]
    return [
        *queues,
        # One per member, plus the node's own refutation.
        ("queued membership broadcasts", len(swim.queue), rows + 1),
        ("rows in the SWIM table", rows, config.swim.max_members),
        ("members", members, 2 * config.swim.max_members),
        ("relayed pings", relays, config.swim.max_relays),
        ("pending address changes", reclaims, MAX_CLAIMS),
        ("checks", checks, MAX_CHECKS),
        ("timers", len(swim.deadlines), timers),
        ("points of local health", node.local_health, config.swim.awareness_max - 1),
    ]


class TableConsistencyChecker(NodeChecker):
    """Checks that a node's SWIM table, suspicion timers and Serf member list are consistent."""

    def check(self, host: Host, node: SerfNode, now: float) -> None:
        """Compare the tables within `node`."""
        swim = node.swim
        for name, row in swim.table.by_name.items():
            has_suspicion = name in swim.view.suspicions
            if (row.state is MemberState.SUSPECT) is not has_suspicion:
                detail = f"{host.name} lists {name} as {row.state.name.lower()}, suspicion: {has_suspicion}"
                raise InvariantViolationError(
                    "every suspect has a suspicion timer, and no other member", detail, now
                )
            member = node.member(name)
            is_gone = member is not None and member.status in (MemberStatus.FAILED, MemberStatus.LEFT)
            if member is not None and row.is_gone is not is_gone and row is not swim.table.me:
                detail = (
                    f"{host.name} lists {name} as {row.state.name.lower()} and {member.status.name.lower()}"
                )
                raise InvariantViolationError("SWIM and Serf agree on which members are gone", detail, now)


class SuspicionChecker(NodeChecker):
    """Checks how suspicions count their confirmations.

    Each member may confirm a suspicion only once. Once a suspicion has all `k` confirmations, its timeout
    must be the minimum.
    """

    def check(self, host: Host, node: SerfNode, now: float) -> None:
        """Check the suspicions of `node`."""
        for name, suspicion in node.swim.view.suspicions.items():
            reporters = [suspicion.reporter, *suspicion.confirmers]
            if len(set(reporters)) < len(reporters) or len(suspicion.confirmers) > suspicion.k:
                detail = f"{host.name} counts {reporters} against {name}, with room for {suspicion.k}"
                raise InvariantViolationError("each confirmation counts once", detail, now)
            lasts = suspicion.deadline - suspicion.started
            if len(suspicion.confirmers) == suspicion.k and lasts > suspicion.minimum + TIME_TOLERANCE:
                detail = f"{host.name} gives {name} {lasts:g} s, not {suspicion.minimum:g} s"
                raise InvariantViolationError(
                    "a fully confirmed suspicion has the minimum timeout", detail, now
                )


class RetransmitLimitChecker(NodeChecker):
    """Checks that the retransmit limit matches the cluster size (3 times its logarithm on a LAN)."""

    def check(self, host: Host, node: SerfNode, now: float) -> None:
        """Compare the node's retransmit limit with the size of its member table."""
        rows, limit = len(node.swim.table), node.swim.retransmit_limit
        if not _is_correct_limit(limit, rows, self._cluster.config.swim):
            detail = f"{host.name} sends each broadcast {limit} times with {rows} members"
            raise InvariantViolationError("the retransmit limit matches the cluster size", detail, now)


def _is_correct_limit(limit: int, rows: int, config: SwimConfig) -> bool:
    """Return whether `limit` is the correct retransmit limit for a table of `rows` members.

    The check deliberately avoids logarithms, so that it does not repeat the formula under test.
    """
    if config.memberlist_gossip:  # the ceiling of log10(n + 1) is the number of digits of n
        return limit == config.retransmit_mult * len(str(rows))
    if config.retransmit_mult == 0:
        return limit == 0
    step = 4 / (3 * config.retransmit_mult)
    return exp(step * (limit - 1)) < rows + 1 <= exp(step * limit) * (1 + TIME_TOLERANCE)


class PacketRateChecker(Observer):
    """Checks that a node sends no more packets per second than its timers, its news and replies allow."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        swim = cluster.config.swim
        gossip = (ceil(1.0 / swim.gossip_interval) + 1) * swim.gossip_nodes
        probes = (ceil(1.0 / swim.probe_interval) + 1) * (1 + swim.indirect_checks + swim.return_pings)
        self._timer_allowance = gossip + probes
        # A load balancer's pings and checks after an outage.
        self._catch_up_allowance = ceil(10 / swim.probe_interval) + 8 if swim.catch_up else 0
        self._fast_rounds = MAX_BURST_ROUNDS + swim.fast_gossip_rate if swim.fast_gossip_rate else 0
        # Per host: packets sent, packets received, and packets received one tick earlier.
        self._before: dict[int, tuple[int, int, int]] = {}
        self._news: Counter[int] = Counter()  # per host: messages that it may have sent directly

    def told(self, host: Host, effects: Sequence[Effect], now: float) -> None:
        """Count the host's own changes, and all user events, because an event does not name its sender."""
        for effect in effects:
            if isinstance(effect, MemberUpdated | MemberLeaving | MemberLeft):
                self._news[host.number] += effect.member.name == host.name
            elif isinstance(effect, UserEventReceived):
                self._news[host.number] += 1

    def ticked(self, now: float) -> None:
        """Check how many packets each node sent during the last second.

        A reply is sent at most one second after its request arrived, so the allowance for replies is based on
        the packets received during the last two seconds.
        """
        size = len(self._cluster.hosts)
        fast_allowance = self._fast_rounds * min(fast_fanout(size), size - 1)
        direct_recipients = min(MAX_RECIPIENTS, size - 1) if self._fast_rounds else 0
        for host in self._cluster.hosts.values():
            sent, received, earlier = self._before.get(host.number, (0, 0, 0))
            self._before[host.number] = (host.packets_sent, host.packets_received, received)
            allowed = self._timer_allowance + fast_allowance + 2 * (host.packets_received - earlier)
            allowed += direct_recipients * self._news.pop(host.number, 0)
            if host.node is not None and is_balancer(host.node.tags):
                allowed += self._catch_up_allowance
            if host.packets_sent - sent > allowed:
                detail = f"{host.name} sent {host.packets_sent - sent} packets in a second, {allowed} allowed"
                raise InvariantViolationError("no broadcast storms", detail, now)
