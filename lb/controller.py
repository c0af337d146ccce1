"""The loop that connects gossip to a load balancer of any kind.

The agent calls `Controller.observe` with each batch of membership events. `Controller.run` is a task next to
the agent. It asks `lb.policy.reconciler` for a decision, logs that decision, and passes it to the `Balancer`.

The agent shares the event loop, and must keep answering its peers while thousands of servers change. So
`observe` only adds the events to a backlog. `run` reads them in chunks, and computes a large decision in a
thread.
"""

import math
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import TypeVar

import trio

from gossip.agent.agent import Agent
from gossip.serf.effects import Effect
from gossip.text.phrases import listed
from lb.balancer import DrainingBalancer
from lb.decision_log import DecisionLog
from lb.policy.decision import Change, PlanStep, PolicyPhase
from lb.policy.dry_run import Forecast
from lb.policy.health import Health, HealthByServer
from lb.policy.holds import HeldServers
from lb.policy.observations import events_to_keep
from lb.policy.plan import Plan, PlanConfig, Registration, Server
from lb.policy.reconciler import Reconciler
from lb.policy.rotation import Cause, Subject
from lb.policy.server_set import ServerSet, SettleConfig
from lb.policy.snapshot import Policy, PolicySnapshot
from lb.policy.updates import BalancerUpdates, Drain
from lb.policy.view import Servers
from lb.system.offload import offload
from lb.system.probes import MAX_CONNECTS, find_accepting

MAX_REASON_CHANGES = 5
EVENTS_PER_CHUNK = 2
"""Membership events that are read without a pause. One member can advertise more than 100 servers."""
MAX_BACKLOG = 100_000
"""Beyond this many waiting events, `Controller.observe` reads the oldest, unless a thread is deciding."""
REST_AFTER = 10.0
"""Seconds after the last requested decision from which the health of a quiet balancer is polled rarely."""

SubjectT = TypeVar("SubjectT", bound=Subject)


class DecisionTrigger:
    """Requests decisions from a `Controller`. A balancer can hold it without depending on the controller."""

    def __init__(self) -> None:
        self._requested = trio.Event()
        self._completed = trio.Event()
        self.requested_at = -math.inf

    def request(self) -> None:
        """Request a decision as soon as possible."""
        self._requested.set()

    async def review(self) -> None:
        """Request a decision that uses the balancer's current state, and wait until it has been passed on."""
        for _ in range(2):  # the decision in progress may be based on older health checks
            self.request()
            await self._completed.wait()

    def begin_decision(self) -> None:
        """Forget the earlier requests, because the decision that begins now serves them."""
        if self._requested.is_set():
            self.requested_at = trio.current_time()
        self._requested = trio.Event()

    async def end_decision(self, next_at: float) -> None:
        """Release the callers of `review`, then wait for a request or until `next_at`."""
        self._completed.set()
        self._completed = trio.Event()
        with trio.move_on_at(next_at):
            await self._requested.wait()

    async def postpone(self, wait: Callable[[], Awaitable[None]]) -> None:
        """Delay the next decision until `wait` returns, or until a decision is requested."""

        async def end_after(event: Callable[[], Awaitable[None]]) -> None:
            await event()
            nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(end_after, wait)
            await end_after(self._requested.wait)


class Controller:
    """Keeps the servers of `balancer` in step with the members."""

    def __init__(
        self,
        settle: SettleConfig,
        plan_config: PlanConfig,
        balancer: DrainingBalancer,
        trigger: DecisionTrigger,
    ) -> None:
        self.state = ""
        self._events = DecisionLog()
        self._reconciler = Reconciler(ServerSet(settle), plan_config, self._events.complain)
        self._balancer = balancer
        self._trigger = trigger
        self._updates = BalancerUpdates(self._reconciler.plan)  # so an empty first plan is not applied
        self._reason = "start"
        self._settled_in = 0.0
        self._probe_offset = 0
        self._backlog: deque[Effect] = deque()
        self._evaluation: trio.Event | None = None  # set at the end of the decision that is being computed
        self.state_since = 0.0
        self.on_decision: list[Callable[[PlanStep, float], None]] = []

    def start_from(self, registrations: Iterable[Registration], *, is_replacing: bool) -> None:
        """Start with the servers of an existing configuration, before gossip has reported anything.

        If `is_replacing`, that configuration is not gossip-lb's, and it stays until there is a server.
        """
        self._reconciler.start_from(registrations, trio.current_time())
        self._updates.plan = self._reconciler.plan if is_replacing else None

    @property
    def decisions(self) -> PolicySnapshot:
        """The current decisions."""
        return self._reconciler.snapshot

    @property
    def policy(self) -> Policy:
        """The policy, for the code that answers the queries of members."""
        return self._reconciler

    @property
    def has_begun(self) -> bool:
        """Whether the controller follows the agent's members yet."""
        return self._reconciler.has_begun

    def plan_for(self, registrations: Iterable[Registration]) -> Plan:
        """Return the plan for the given registrations, without changing anything."""
        return self._reconciler.plan_for(registrations)

    async def replanned(self, config: PlanConfig) -> Plan:
        """Return the current plan as it would be with other settings."""
        return await offload(len(self._reconciler.plan.servers), self._reconciler.replanned, config)

    def reconfigure(self, config: PlanConfig) -> None:
        """Use other settings from now on. The caller passes the resulting plan to the balancer."""
        self._reconciler.reconfigure(config)
        self._updates.plan = self._reconciler.plan
        self._trigger.request()

    def observe(self, effects: Sequence[Effect], now: float) -> None:
        """Take a batch of the node's effects."""
        if events := events_to_keep(effects):
            self._backlog += events
            self._trigger.request()
            if len(self._backlog) > MAX_BACKLOG and self._evaluation is None:
                self._read_events(len(self._backlog) - MAX_BACKLOG, now)

    def _read_events(self, at_most: int, now: float) -> None:
        """Pass the oldest waiting events to the policy."""
        self._reconciler.observe(
            [self._backlog.popleft() for _ in range(min(at_most, len(self._backlog)))], now
        )

    async def _read_backlog(self) -> None:
        """Read the events that are waiting now, so that one decision covers all of them."""
        for first in range(0, len(self._backlog), EVENTS_PER_CHUNK):
            if first:
                await trio.lowlevel.checkpoint()
            self._read_events(EVENTS_PER_CHUNK, trio.current_time())

    async def forecast(self, healths: HealthByServer) -> Forecast | None:
        """Return the next change if nothing else happens (a dry run)."""
        while self._evaluation is not None:
            await self._evaluation.wait()
        return await trio.to_thread.run_sync(self._reconciler.rehearsal(healths, trio.current_time()))

    @contextmanager
    def _using_policy(self) -> Iterator[None]:
        self._evaluation = evaluation = trio.Event()
        try:
            yield
        finally:
            self._evaluation = None
            evaluation.set()

    def exclude(self, cause: Cause, subjects: Mapping[SubjectT, int | None]) -> None:
        """Drain exactly these members or servers for `cause`. Other causes are not affected.

        Each value is the time at which the cause began, in milliseconds since 1970, or None if it is unknown.
        """
        if self._reconciler.exclude(cause, subjects.items()):
            self._trigger.request()

    def note_sticky_backends(self, backends: Iterable[str]) -> None:
        """Record which backends tie clients to their servers. Their silent servers are removed later."""
        sticky = frozenset(backends)
        if sticky != self._reconciler.sticky_backends:
            self._reconciler.sticky_backends = sticky
            self._trigger.request()  # the time of a pending removal depends on them

    def drain(self, members: Mapping[str, int]) -> None:
        """Drain the servers of `members` for an operator. Each value is the time of that command."""
        self.exclude(Cause.OPERATOR_DRAIN, members)

    async def review(self) -> None:
        """Decide again with the balancer's current state, and return once the balancer has the decision."""
        await self._trigger.review()

    async def run(self, agent: Agent) -> None:
        """Make decisions until cancelled. After an exception, this method can be called again."""
        self.state_since = trio.current_time()
        await self._read_backlog()  # otherwise `begin` would read these members' tags without a pause
        self._reconciler.begin(agent.driver.node, trio.current_time())
        while True:
            self._trigger.begin_decision()
            await self._read_backlog()
            healths: HealthByServer = {}
            answering: frozenset[tuple[str, int]] = frozenset()
            if self._reconciler.has_holds or self._reconciler.needs_health(trio.current_time()):
                healths = await self._query_healths()
                answering = await find_accepting(self._addresses_to_probe(self._reconciler.moves))
                await self._read_backlog()  # events may have arrived meanwhile
            await self._decide(healths, answering)
            await self._pass_on()
            await self._trigger.end_decision(self._reconciler.next_deadline())
            if self._is_resting():
                await self._trigger.postpone(self._balancer.wait_while_quiet)

    def _is_resting(self) -> bool:
        """Return whether only a change in the balancer can change the decision, as during a long drain."""
        last_change = max(self._trigger.requested_at, self.state_since)
        is_observing = self._reconciler.state.phase is PolicyPhase.OBSERVE
        return is_observing and trio.current_time() >= last_change + REST_AFTER

    async def _query_healths(self) -> HealthByServer:
        """Return the health of each server. With a hold, also have the operator's servers counted."""
        start = trio.current_time()
        healths = await self._balancer.healths()
        is_first = self._updates.held is None
        if self._reconciler.has_holds or is_first:
            view = await self._balancer.view(newer_than=start)
            servers = {} if view is None else view.servers
            self._reconciler.note_servers(servers)
            if is_first:  # the balancer has no plan yet, so `healths` lacks the servers of the previous run
                healths = {**_healthy(self._reconciler.plan, servers), **healths}
        return {server.key: health for server, health in healths.items()}

    def _addresses_to_probe(self, registrations: Sequence[Registration]) -> list[tuple[str, int]]:
        """Return the addresses to probe. The order rotates, because only the first few are probed."""
        addresses = [(each.host, each.port) for each in registrations]
        self._probe_offset += MAX_CONNECTS
        first = self._probe_offset % len(addresses) if addresses else 0
        return addresses[first:] + addresses[:first]

    async def _decide(self, healths: HealthByServer, answering: frozenset[tuple[str, int]]) -> None:
        now = trio.current_time()
        pending = self._reconciler.prepare(healths, now, answering)
        with self._using_policy():
            step = self._reconciler.commit(await offload(pending.servers, pending.evaluate))
        if step is not None:
            await offload(len(step.decision.changes), self._events.log_changes, step)
            for listener in self.on_decision:
                listener(step, now)
            if step.decision.changes:
                self._reason = _describe(step.decision.changes)
                self._settled_in = step.decision.settled_in
        self._events.log_capacity(self._reconciler.full)
        state = self._reconciler.state
        if str(state) != self.state:
            self._events.log_state(
                state, self.state, now - self.state_since, self._reconciler.kept, healths.values()
            )
            self.state, self.state_since = str(state), now

    async def _pass_on(self) -> None:
        for update in self._updates.due(self._reconciler, trio.current_time()):
            match update:
                case Drain():
                    await self._balancer.drain(update.servers)
                case HeldServers():
                    await self._balancer.disable(update)
                case Plan():
                    await self._balancer.apply(update.because(self._reason, self._settled_in))


def _healthy(plan: Plan, servers: Servers) -> dict[Server, Health]:
    """Return the health of the servers of `plan` that pass their health checks."""
    found = ((server, servers.get(server.full_name)) for server in plan.servers)
    return {s: view.health for s, view in found if view and view.health.is_up and view.address == s.address}


def _describe(changes: Sequence[Change]) -> str:
    """Return the reason for a configuration change, for the log and the history."""
    parts = [
        f"{c.member} {c.reason}" + (f" by {c.successor}" if c.successor else "")
        for c in changes[:MAX_REASON_CHANGES]
    ]
    return listed(parts, MAX_REASON_CHANGES, total=len(changes))
