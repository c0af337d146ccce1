"""The simulator's counterpart of the agent's driver: it feeds inputs to nodes and executes their effects.

A node does no I/O itself. For every input (a packet, a stream message, a timer or a command), the driver
takes three steps:

1. It passes the input to the node.
2. It executes the effects that the node has queued, and notifies the observers (`flush`).
3. It schedules a wake-up for the node's next deadline (`arm`).

Process faults act between the network and the node, as they do on a real host. A paused agent's packets wait
in its host's inbox and outbox. A slow agent's packets wait in a queue and are handled one at a time.

Scheduled events cannot be cancelled. A callback therefore carries the value that `Host.life` had when it was
scheduled, and does nothing if the agent has restarted since.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from math import inf

from msgspec.structs import replace

from gossip.serf.effects import ContactSeed, Effect, LeaveAnnounced, LeaveFinished, ResolveSeeds
from gossip.serf.node import SerfNode
from gossip.sim.codec import WireCodec
from gossip.sim.cpu import Processor
from gossip.sim.host import MAX_BACKLOG, Host, PauseMode, StopReason
from gossip.sim.network import Network
from gossip.sim.observer import Observer
from gossip.sim.schedule import Schedule
from gossip.sim.streams import SimulatedStreams
from gossip.sim.trace import Trace
from gossip.swim.effects import OpenPushPull, OpenStreamPing, SendPacket
from gossip.wire.address import Address
from gossip.wire.messages import PushPull

DATAGRAM_OVERHEAD_BYTES = 28
"""Combined size of the IP and UDP headers."""

TIME_TOLERANCE = 1e-6
"""Tolerance in seconds for floating-point errors in times, which mostly come from adding clock offsets."""

RUNNING, FROZEN = PauseMode.NONE, PauseMode.ALL  # looking up an enum's member is slow on Python 3.11


class Driver:
    """Connects all nodes to the simulated network and clock."""

    def __init__(
        self,
        schedule: Schedule,
        network: Network,
        trace: Trace,
        hosts: Mapping[str, Host],
        path: WireCodec | None,
    ) -> None:
        """Keep a reference to `hosts`, so that seed names always resolve to the current addresses."""
        self.at: dict[Address, Host] = {}  # the host that currently has each address
        self.observers: list[Observer] = []
        self.trace = trace
        self.packets = 0  # total number of packets sent
        self.processor: Processor | None = None  # if None, the agents' work takes no simulated time
        self.streams = SimulatedStreams(schedule, network, self.at.get, self.flush, path)
        self._schedule = schedule
        self._network = network
        self._path = path
        self._hosts = hosts

    def use(self, processor: Processor) -> None:
        """Make all agents compete for CPU time on `processor`."""
        self.processor = self.streams.processor = processor

    def flush(self, host: Host) -> None:
        """Execute the queued effects of the node on `host`, notify the observers, and set the timer."""
        if host.is_flushing:
            return  # an observer issued a command, and the outer call will execute its effects
        host.is_flushing = True
        node = host.node
        while node is not None and (effects := node.effects()):
            other_effects: list[Effect] = []
            for effect in effects:
                # Check for packets first, because they are the most common effect.
                if type(effect) is SendPacket:
                    self._send(host, effect)
                else:
                    other_effects.append(effect)
                    self._execute(host, node, effect)
            if other_effects:
                for observer in self.observers:
                    observer.told(host, other_effects, self._schedule.now)
            node = host.node
        host.is_flushing = False
        self.arm(host)

    def arm(self, host: Host) -> None:
        """Schedule a wake-up for the node's next deadline. Only a host's earliest wake-up is valid."""
        node = host.node
        if node is None:
            return
        # A slow agent may be busy with a packet when its timer fires, so the timer is late by one packet's
        # cost.
        at = node.next_deadline() - host.offset + host.cost
        if at < host.wake_at:
            host.wake_at = at
            if at != inf:
                self._schedule.at(at, partial(self._wake, host, host.life, at))

    def stop(self, host: Host, why: StopReason) -> None:
        """Terminate the agent on `host` and discard everything that is queued for it."""
        for observer in self.observers:
            observer.stopped(host, self._schedule.now)
        host.node = None
        host.stop_reason = why
        host.down_since = self._schedule.now
        host.stall = RUNNING
        host.inbox, host.outbox = [], []
        host.waiting = 0
        host.work.clear()

    def resume(self, host: Host, *, timers_first: bool) -> None:
        """End the pause of `host`, and schedule everything that was postponed to run now, in order."""
        was_frozen = host.stall is FROZEN
        host.stall = RUNNING
        waiting = [*host.outbox, *host.inbox]
        host.inbox, host.outbox = [], []
        now = self._schedule.now
        if was_frozen:
            host.wake_at = now
            waiting.insert(0 if timers_first else len(waiting), partial(self._wake, host, host.life, now))
        for action in waiting:
            self._schedule.at(now, action)

    def note(self, who: str, what: str) -> None:
        """Record a command or fault in the trace and notify the observers."""
        now = self._schedule.now
        self.trace.note(now, who, what)
        for observer in self.observers:
            observer.happened(f"{who} {what}", now)

    # --- effects ------------------------------------------------------------------------------------------

    def _execute(self, host: Host, node: SerfNode, effect: Effect) -> None:
        self.trace.effect(self._schedule.now, host.name, effect)
        if type(effect) is OpenPushPull:
            self._run_or_postpone(host, partial(self.streams.anti_entropy, host, effect))
        elif type(effect) is OpenStreamPing:
            self._run_or_postpone(host, partial(self.streams.stream_ping, host, effect))
        elif type(effect) is ResolveSeeds:
            self._run_or_postpone(host, partial(self._resolve, host, host.life, effect))
        elif type(effect) is ContactSeed:
            self._run_or_postpone(host, partial(self._contact, host, effect, node.expected_names(effect)))
        elif type(effect) is LeaveAnnounced:
            if host.drain:
                end = partial(self._finish_leave, host, host.life)
                self._schedule.at(self._schedule.now + host.drain, end)
            else:
                node.finish_leave(host.local_time(self._schedule.now))
        elif type(effect) is LeaveFinished:
            # Defer the stop, because the remaining effects of this batch must be executed first.
            self._schedule.at(self._schedule.now, partial(self.stop_after_leave, host, host.life))

    def _resolve(self, host: Host, life: int, effect: ResolveSeeds) -> None:
        """Resolve the seed names in `effect` to the current addresses of those hosts."""
        addresses = {name: (self._hosts[name].address,) for name in effect.seeds if name in self._hosts}

        def resolved() -> None:
            if host.life == life and host.node is not None:
                now = host.local_time(self._schedule.now)
                host.node.seeds_resolved(effect.attempt, addresses, (), now)
                self.flush(host)

        self._schedule.at(self._schedule.now, resolved)

    def _contact(self, host: Host, effect: ContactSeed, names: Sequence[str]) -> None:
        """Run the push/pull of a join attempt, and report the result to the node."""

        def ended(reply: PushPull | None) -> None:
            assert host.node is not None
            host.node.contact_ended(
                effect.attempt,
                effect.to,
                "" if reply is not None else "no answer",
                met_others=reply is not None and any(row.name != host.name for row in reply.nodes),
                now=host.local_time(self._schedule.now),
            )
            self.flush(host)

        self.streams.push_pull(host, effect.to, names, join=True, replay=effect.replay, on_end=ended)

    def _finish_leave(self, host: Host, life: int) -> None:
        """Finish a leave after its drain period. A paused agent does this when it resumes."""
        if host.life != life or host.node is None:
            return
        if host.stall is not RUNNING:
            host.postpone_send(partial(self._finish_leave, host, life))
            return
        self.note(host.name, "has drained")
        host.node.finish_leave(host.local_time(self._schedule.now))
        self.flush(host)

    def stop_after_leave(self, host: Host, life: int) -> None:
        """Stop the agent on `host`, which has sent its leave broadcast, unless it has stopped already."""
        if host.life == life and host.node is not None:
            self.note(host.name, "has left")
            # A real snapshot keeps the Lamport clocks after a leave, but not the members.
            host.saved = replace(host.node.saved_state(), peers=(), failed=())
            self.stop(host, StopReason.LEFT)

    def _run_or_postpone(self, host: Host, action: Callable[[], None]) -> None:
        """Run the network operation `action` now, or postpone it if the agent is paused."""
        if host.stall is RUNNING:
            action()
        else:
            host.postpone_send(action)

    def _send(self, host: Host, effect: SendPacket) -> None:
        self.packets += 1
        host.packets_sent += 1
        if self._path is None:
            parts: Sequence[bytes] | bytes = effect.parts
            size = DATAGRAM_OVERHEAD_BYTES + len(b"".join(effect.parts))
        else:
            parts = self._path.seal(effect.parts, crc=effect.crc)
            size = DATAGRAM_OVERHEAD_BYTES + len(parts)
        host.bytes_sent += size
        if host.stall is not RUNNING:
            host.postpone_send(partial(self._transmit, host, effect.to, parts, size))
            return
        self._transmit(host, effect.to, parts, size)

    def _transmit(self, host: Host, to: Address, parts: Sequence[bytes] | bytes, size: int) -> None:
        target = self.at.get(to)
        if target is not None:
            arrival = partial(self._arrive, target, host.number, host.address, parts)
            self._network.send(host.name, target.name, size, arrival)

    def _arrive(self, target: Host, sender: int, source: Address, parts: Sequence[bytes] | bytes) -> None:
        """Handle a packet that reaches the host. It is queued if the agent cannot process it yet."""
        node = target.node
        if node is None:
            return
        if target.stall is not RUNNING:
            target.postpone_receive(partial(self._arrive, target, sender, source, parts))
            return
        if self.processor is not None:
            work = partial(self._handle, target, sender, source, parts)
            self.processor.give(target, work, self.processor.machine.datagram)
            return
        if target.cost:
            self._queue(target, partial(self._handle, target, sender, source, parts))
            return
        self._handle(target, sender, source, parts)

    def _handle(self, target: Host, sender: int, source: Address, parts: Sequence[bytes] | bytes) -> None:
        """Pass a packet from the host with the number `sender` to the node on `target`."""
        node = target.node
        if node is None:
            return
        if isinstance(parts, bytes):
            assert self._path is not None
            parts = self._path.unseal(parts)
        now = self._schedule.now
        target.packets_received += 1
        self.trace.packet(now, sender, target.number, len(parts))
        node.receive_packet(parts, source, target.local_time(now))
        self.flush(target)

    def _queue(self, host: Host, action: Callable[[], None]) -> None:
        """Queue a packet for a slow agent. The packet is dropped if the queue is full."""
        if host.waiting >= MAX_BACKLOG:
            return
        host.waiting += 1
        host.busy_until = max(host.busy_until, self._schedule.now) + host.cost
        self._schedule.at(host.busy_until, partial(self._dequeue, host, action))

    def _dequeue(self, host: Host, action: Callable[[], None]) -> None:
        host.waiting = max(0, host.waiting - 1)
        if host.stall is not RUNNING:
            # Queue the packet again when the pause ends.
            host.postpone_receive(partial(self._queue, host, action))
        else:
            action()

    def _wake(self, host: Host, life: int, at: float) -> None:
        """Handle a scheduled wake-up, unless it was superseded or the agent is frozen or has stopped."""
        node = host.node
        if node is None or host.life != life or host.wake_at != at or host.stall is FROZEN:
            return
        host.wake_at = inf
        if self.processor is not None:
            self.processor.wake(host)
        else:
            self.run_due_timers(host)

    def run_due_timers(self, host: Host) -> None:
        """Make the node on `host` handle the timers that are due."""
        node = host.node
        if node is None:
            return
        now = host.local_time(self._schedule.now)
        deadline = node.next_deadline()
        if deadline - now < TIME_TOLERANCE:
            now = host.last_now = max(now, deadline)
            node.handle_timeout(now)
        self.flush(host)
