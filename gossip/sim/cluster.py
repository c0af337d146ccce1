"""A simulated cluster: many nodes that run the agent's real protocol code on virtual time.

`Cluster` is the interface for scenarios and tests. It creates hosts, runs commands on their nodes, and
injects process faults such as crashes, restarts and pauses. Network faults are in `gossip.sim.network`. The
cluster's `Driver` does the job of `gossip.agent.node.driver`: it passes packets, streams and time to each
`SerfNode` and executes the node's effects.

A run is fully determined by its seed. The cluster has one random generator for the environment (latency and
packet loss), and every start of an agent gets a separate generator.
"""

import gc
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from math import inf
from random import Random
from typing import TypeVar

from gossip.errors import LocalProtocolError
from gossip.serf.config import SerfConfig
from gossip.serf.members import MemberStatus
from gossip.serf.node import LocalMember, SerfNode
from gossip.serf.saved_state import FIRST_START
from gossip.sim.codec import WireCodec
from gossip.sim.cpu import Machine, Processor
from gossip.sim.driver import Driver
from gossip.sim.host import Host, PauseMode, StopReason
from gossip.sim.network import Conditions, Latency, Network
from gossip.sim.schedule import Schedule
from gossip.sim.trace import Trace
from gossip.swim.incarnation import first_incarnation
from gossip.wire.address import Address, pack_address, unpack_address
from gossip.wire.messages import Alive, PushPull

PORT = 7946
RETRY_INTERVAL = 30.0
"""Seconds between join attempts, like the agent's `retry_interval` setting."""
TICK = 1.0
"""Seconds between calls of `Observer.ticked`."""
NO_HOST = "world"
"""The name that the trace uses for actions that do not belong to a single host."""
MAX_HOSTS = 60_000
"""Maximum number of hosts in one run. Host numbers must fit into addresses and trace records."""
MANY_OBJECTS = 100_000
"""So many new objects mean that a large cluster has started, and will survive every collection."""
LAN = Latency()
CALM = Conditions()

T = TypeVar("T")


@contextmanager
def _postponing_collections() -> Iterator[None]:
    """Keep the garbage collector from scanning member tables and packets in flight again and again."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled and gc.get_count()[0] > MANY_OBJECTS:
            gc.collect()  # one scan instead of one for each generation
        if was_enabled:
            gc.enable()


class Cluster:
    """A set of simulated hosts, with methods to start them, send them commands and inject faults.

    Simulated time only advances during `run`.
    """

    def __init__(
        self,
        seed: int,
        config: SerfConfig,
        *,
        latency: Latency = LAN,
        conditions: Conditions = CALM,
        path: WireCodec | None = None,
        trace: Trace | None = None,
    ) -> None:
        self.seed = seed
        self.config = config
        self.rng = Random(f"world/{seed}")
        self.schedule = Schedule()
        self.network = Network(self.schedule, latency, conditions, self.rng)
        self.trace = trace or Trace()
        self.hosts: dict[str, Host] = {}
        self.driver = Driver(self.schedule, self.network, self.trace, self.hosts, path)
        self.observers = self.driver.observers  # add observers before the first node starts
        self.retry_interval = RETRY_INTERVAL
        self._hosts_created = 0
        self._next_tick = TICK

    def share(self, machine: Machine) -> None:
        """Make all agents share the CPU cores of `machine`. Call this before the first agent starts."""
        if machine.cores:
            self.driver.use(Processor(self.schedule, machine, self.driver.run_due_timers))

    @property
    def now(self) -> float:
        """The simulated time, in seconds since the start of the run."""
        return self.schedule.now

    # --- setup ---------------------------------------------------------------------------------------------

    def add(
        self,
        name: str,
        *,
        tags: Mapping[str, str] | None = None,
        offset: float = 0.0,
        address: Address | None = None,
    ) -> Host:
        """Add a host, with a new address unless `address` is given. Call `boot` to start its agent."""
        host = self._new_host(name, tags or {}, address)
        host.offset = offset
        return host

    def set_seeds(self, host: Host, seeds: Iterable[str]) -> None:
        """Set the names of the hosts that `host` joins. The names are resolved again on every attempt."""
        host.seeds = tuple(seeds)

    def boot(self, host: Host, *, from_snapshot: bool = False) -> None:
        """Start the agent on `host`. With `from_snapshot`, the agent restores its previous run's snapshot."""
        host.life += 1
        host.from_snapshot = from_snapshot
        now = host.local_time(self.now)
        rng = Random(f"{self.seed}/{host.name}/{host.life}")
        me = LocalMember(
            host.name,
            pack_address(host.address.host),
            host.address.port,
            host.tags,
            incarnation=first_incarnation(1 + self.now + host.wall_offset),
        )
        saved = host.saved if from_snapshot else FIRST_START
        host.node = SerfNode(self.config, me, rng=rng, now=now, saved=saved)
        host.stop_reason = StopReason.NONE
        host.is_off = False
        host.up_since = self.now
        host.wake_at = inf
        host.stall = PauseMode.NONE
        host.incoming = host.outgoing = 0
        self.note(host.name, f"starts at {host.address}")
        for observer in self.observers:
            observer.started(host, self.now)
        self.driver.flush(host)

    @_postponing_collections()
    def make_converged(self, hosts: Sequence[Host]) -> None:
        """Put the running `hosts` into a converged state, with identical views and no queued broadcasts."""
        rows = tuple(host.node.local_state(join=False).nodes[0] for host in hosts if host.node)
        are_new = all(
            host.up_since == self.now and host.node and len(host.node.swim.table) == 1 for host in hosts
        )
        validated: list[Alive] = []
        for host in hosts:
            assert host.node is not None
            now, swim = host.local_time(self.now), host.node.swim
            state = PushPull(join=False, nodes=rows, user_state=host.node.local_state(join=False).user_state)
            # The result is that of the merge alone, but only the first node validates and queues each member.
            swim.view.adopt([alive for alive in validated if alive.node != host.name], now)
            host.node.merge_remote_state(state, initiated=True, now=now)
            if are_new and host is hosts[0] and not swim.rejected and not swim.view.evicted_members:
                validated = [member.alive for member in swim.table.by_name.values()]
            while len(swim.queue):
                swim.queue.take(budget=1 << 30, limit=1)
            self.driver.flush(host)

    def join(self, host: Host, seeds: Iterable[str], *, replay: bool = False) -> None:
        """Make `host` join: it does a push/pull with each of `seeds` and announces the first success."""
        names = tuple(seeds)
        self.command(host, lambda node, _: node.join(names, replay=replay), f"joins {','.join(names)}")

    # --- commands -----------------------------------------------------------------------------------------

    def command(self, host: Host, command: Callable[[SerfNode, float], T], what: str) -> T | None:
        """Call `command` with the node on `host` and its local time, and record `what` in the trace.

        Return the command's result. Return None if the agent is down or paused, or if it rejects the command.
        """
        if host.node is None or host.stall is not PauseMode.NONE:
            return None
        self.note(host.name, what)
        try:
            return command(host.node, host.local_time(self.now))
        except LocalProtocolError:
            return None
        finally:
            self.driver.flush(host)

    def leave(self, host: Host, *, drain: float = 0.0) -> None:
        """Make the agent on `host` leave gracefully and then stop.

        The agent waits `drain` seconds between its leave intent and its leave broadcast. Calling this method
        again does not affect a leave that is already in progress.
        """
        if host.node is not None and host.node.status is MemberStatus.ALIVE:
            host.drain = drain
        self.command(host, lambda node, now: node.begin_leave(now), "is told to leave")

    # --- process faults ------------------------------------------------------------------------------------

    def crash(self, host: Host, *, machine: bool = False) -> None:
        """Kill the agent on `host` without a graceful leave.

        The host then refuses TCP connections. With `machine`, the whole host stops and does not respond at
        all.
        """
        if host.node is not None:
            self.note(host.name, "crashes with its machine" if machine else "crashes")
            host.is_off = machine
            host.saved = host.node.saved_state()
            self.driver.stop(host, StopReason.CRASHED)

    def restart(self, host: Host, *, snapshot: bool = False, rejoin: bool = True) -> None:
        """Kill the agent on `host` if it is running, and start it again at the same address.

        With `snapshot`, the agent keeps its Lamport clocks and contacts the members that it knew before.
        """
        self.crash(host)
        self.boot(host, from_snapshot=snapshot)
        if rejoin:
            self.rejoin(host)

    def move(self, host: Host, *, address: Address | None = None) -> Host:
        """Replace `host` with a new host of the same name, at `address` or at a new address."""
        self.crash(host)
        moved = self._new_host(host.name, host.tags, address)
        moved.life, moved.seeds = host.life, host.seeds
        moved.offset, moved.wall_offset = host.offset, host.wall_offset
        moved.last_now = host.last_now
        self.boot(moved)
        self.rejoin(moved)
        return moved

    def rejoin(self, host: Host) -> None:
        """Make the agent retry its seeds until it has reached another member, like `--retry-join`."""
        if host.seeds:
            interval = self.retry_interval
            self.command(
                host,
                lambda node, now: node.keep_joining(host.seeds, interval=interval, now=now),
                "joins its seeds",
            )

    def stall(self, host: Host, how: PauseMode) -> None:
        """Pause the agent on `host`."""
        if host.node is not None and host.stall is PauseMode.NONE:
            host.stall = how
            self.note(host.name, f"pauses: {how.value}")

    def resume(self, host: Host) -> None:
        """End the pause of `host`. A random draw decides whether timers or queued messages come first."""
        if host.stall is PauseMode.NONE:
            return
        self.note(host.name, "resumes")
        self.driver.resume(host, timers_first=self.rng.random() < 0.5)

    def slow_down(self, host: Host, cost: float) -> None:
        """Make the agent on `host` take `cost` seconds per packet. A cost of 0 restores normal speed."""
        host.cost = cost
        host.busy_until = self.now
        self.driver.arm(host)
        self.note(host.name, f"takes {cost:g} s for each packet")

    def jump(self, host: Host, seconds: float) -> None:
        """Move the clock of `host` forward, as happens when a suspended virtual machine resumes."""
        host.offset += seconds
        self.note(host.name, f"sees its clock leap by {seconds:g} s")
        self.driver.arm(host)

    # --- time ---------------------------------------------------------------------------------------------

    def run(self, until: float) -> None:
        """Advance the simulated time to `until`, calling each observer's `ticked` once per second."""
        while self._next_tick <= until:
            with _postponing_collections():
                self.schedule.run(self._next_tick)
            self._next_tick += TICK
            for observer in self.observers:
                observer.ticked(self.now)
        with _postponing_collections():
            self.schedule.run(until)

    def up(self) -> list[Host]:
        """Return the hosts whose agents are running."""
        return [host for host in self.hosts.values() if host.node is not None]

    def note(self, who: str, what: str) -> None:
        """Record a command or fault in the trace and notify the observers.

        `who` is the name of the affected host, or `NO_HOST` if the entry does not concern a single host.
        """
        self.driver.note(who, what)

    # --- helpers -------------------------------------------------------------------------------------------

    def _new_host(self, name: str, tags: Mapping[str, str], address: Address | None = None) -> Host:
        number = self._hosts_created
        assert number < MAX_HOSTS, f"more than {MAX_HOSTS} hosts"
        self._hosts_created += 1
        # The nodes use the same cached object, which makes their lookups by address faster.
        fresh = unpack_address(bytes((10, number // 250 // 250, number // 250 % 250, number % 250 + 1)), PORT)
        host = Host(name, number, address or fresh, tags)
        self.hosts[name] = host
        self.driver.at[host.address] = host
        return host
