"""CPU contention: simulates agents that share the cores of one machine.

Without this model, an agent's work takes no simulated time. With it, work such as handling a datagram is
queued on the agent's host, and the agent joins a first-in, first-out run queue. When a core is free, the
agent at the head of the queue gets a *turn*, in which it handles a batch of its work and then its due timers.

Each turn has a fixed cost in addition to the cost of the work, because a real process wakes up with cold CPU
caches. While all cores are busy, agents wait in the queue and their timers fire late.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Annotated

from msgspec import Meta, Struct

from gossip.sim.host import MAX_BACKLOG, Host, PauseMode
from gossip.sim.schedule import Action, Schedule

BATCH = 64
"""Maximum number of datagrams that an agent handles before it runs its timers, as in the real agent."""
SLICE = 0.004
"""Time slice in seconds: how long a CPU-bound program runs before it goes back into the run queue."""

Cost = Annotated[float, Meta(ge=0, le=1)]


class Machine(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The machine that all agents share, and the cost of their work in CPU seconds."""

    cores: Annotated[int, Meta(ge=0, le=1024)] = 0  # 0 turns the model off: CPU time is unlimited
    wake: Cost = 0.0005
    datagram: Cost = 0.0002  # per datagram received
    sent: Cost = 0.0001
    row: Cost = 0.00002  # per member in a push/pull state that is sent or merged


class Program(Struct, eq=False):
    """CPU load other than a running agent, such as an agent's interpreter start-up or an unrelated job."""

    seconds: float
    on_end: Action


class Processor:
    """A round-robin scheduler for the agents and the other programs on one machine."""

    def __init__(self, schedule: Schedule, machine: Machine, on_turn: Callable[[Host], None]) -> None:
        """Schedule work on `machine`. `on_turn` is called in each turn to run the agent's due timers."""
        self.machine = machine
        self._on_turn = on_turn
        self._schedule = schedule
        self._free = machine.cores
        self._ready: deque[Host | Program] = deque()

    def give(self, host: Host, action: Action, cost: float) -> None:
        """Queue `action`, which takes `cost` CPU seconds, for `host`. Drop it if the backlog is full."""
        if len(host.work) < MAX_BACKLOG:
            host.work.append((action, cost))
            self.wake(host)

    def wake(self, host: Host) -> None:
        """Put `host` into the run queue, so that it handles its pending work and its due timers."""
        if not host.is_ready:
            host.is_ready = True
            self._ready.append(host)
            self._dispatch()

    def compute(self, seconds: float, on_end: Action = lambda: None) -> None:
        """Start a program that needs `seconds` of CPU time, and call `on_end` when it finishes."""
        self._ready.append(Program(seconds, on_end))
        self._dispatch()

    def end_programs(self) -> None:
        """Make the programs in the run queue finish in their next turn. Agents are not affected."""
        for each in self._ready:
            if isinstance(each, Program):
                each.seconds = 0.0

    def _dispatch(self) -> None:
        now = self._schedule.now
        while self._free and self._ready:
            self._free -= 1
            next_ = self._ready.popleft()
            if isinstance(next_, Program):
                used = min(SLICE, next_.seconds)
                self._schedule.at(now + used, partial(self._end_slice, next_, used))
                continue
            batch = [next_.work.popleft() for _ in range(min(BATCH, len(next_.work)))]
            seconds = self.machine.wake + sum(cost for _, cost in batch)
            self._schedule.at(now + seconds, partial(self._end_turn, next_, next_.life, batch))

    def _end_turn(self, host: Host, life: int, batch: list[tuple[Action, float]]) -> None:
        """End the turn of `host`: apply its work, and keep the core busy for the packets that it sent."""
        sent = host.packets_sent
        host.is_ready = False
        if host.life == life and host.node is not None:
            for action, cost in batch:
                if host.stall is PauseMode.NONE:
                    action()
                else:
                    host.postpone_receive(partial(self.give, host, action, cost))
            if host.stall is not PauseMode.ALL:
                self._on_turn(host)
        free_at = self._schedule.now + (host.packets_sent - sent) * self.machine.sent
        self._schedule.at(free_at, self._release)
        if host.work:
            self.wake(host)

    def _end_slice(self, program: Program, used: float) -> None:
        program.seconds -= used
        if program.seconds > 0:
            self._ready.append(program)
        else:
            program.on_end()
        self._release()

    def _release(self) -> None:
        self._free += 1
        self._dispatch()
