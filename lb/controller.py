"""The loop that connects the parts: gossip's events to decisions, and decisions to a balancer of any kind.

The agent's driver calls `observe` with every batch of effects, synchronously; `run` runs beside the agent.
`lb.policy.reconciler` makes every decision; this module has it carried out and describes it.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence

import trio

from gossip.agent.agent import Agent
from gossip.serf.effects import Effect
from lb.balancer import Balancer
from lb.decision_log import DecisionLog
from lb.policy.decision import Change
from lb.policy.health import HealthByServer
from lb.policy.plan import Plan, PlanConfig, Registration, Server, ServerKey
from lb.policy.reconciler import PlanStep, Reconciler
from lb.policy.server_set import ServerSet, SettleConfig
from lb.probes import MAX_CONNECTS, find_answering

MAX_REASON_CHANGES = 5


class Controller:
    """Keeps the servers of `balancer` in step with the members."""

    def __init__(self, settle: SettleConfig, plan_config: PlanConfig, balancer: Balancer) -> None:
        self.state = ""
        self._events = DecisionLog()
        self._reconciler = Reconciler(ServerSet(settle), plan_config, self._events.complain)
        self._balancer = balancer
        self._wake = trio.Event()
        self._decided = trio.Event()
        self._drained: frozenset[Server] = frozenset()  # what the balancer was told
        self._applied: Plan | None = self._reconciler.plan  # what it has stays until there is a server
        self._reason = "start"
        self._settled_in = 0.0
        self._tried = 0
        self.state_since = 0.0
        self.on_decision: list[Callable[[PlanStep, float], None]] = []

    def start_from(self, claims: Iterable[Registration], *, is_replacing: bool) -> None:
        """Begin with these servers of an old file, before gossip has reported anything.

        If `is_replacing`, the balancer has somebody else's configuration: it stays until there is a server.
        """
        self._reconciler.start_from(claims, trio.current_time())
        self._applied = self._reconciler.plan if is_replacing else None

    @property
    def decisions(self) -> Reconciler:
        """What was decided, for those who report it."""
        return self._reconciler

    def replanned(self, config: PlanConfig) -> Plan:
        """Return the present plan as it would be under other rules."""
        return self._reconciler.replanned(config)

    def reconfigure(self, config: PlanConfig) -> None:
        """Use other rules from now on; the caller gives the balancer the plan that they make."""
        self._reconciler.reconfigure(config)
        self._applied = self._reconciler.plan
        self._wake.set()

    def observe(self, effects: Sequence[Effect], now: float) -> None:
        """Process a batch of the node's effects."""
        if self._reconciler.observe(effects, now):
            self._wake.set()

    def drain(self, members: Mapping[str, int]) -> None:
        """Send no new requests to the servers of these members, whatever happens to them; by a time each."""
        self._reconciler.drained = members
        self._wake.set()

    def avoid(self, silent: frozenset[ServerKey]) -> None:
        """Send no new requests to servers that answer none, although the balancer's checks pass."""
        if self._reconciler.silent != silent:
            self._reconciler.silent = silent
            self._wake.set()

    async def review(self) -> None:
        """Decide again, with what the balancer says from now on, and return once that is carried out."""
        for _ in range(2):  # the decision that is under way may know less
            self._wake.set()
            await self._decided.wait()

    async def run(self, agent: Agent) -> None:
        """Decide until cancelled; after an exception it can be run again."""
        self.state_since = trio.current_time()
        self._reconciler.begin(agent.driver.node, trio.current_time())
        while True:
            self._wake = trio.Event()
            healths: HealthByServer = {}
            answering: frozenset[tuple[str, int]] = frozenset()
            if self._reconciler.needs_health(trio.current_time()):
                healths = {server.key: health for server, health in (await self._balancer.healths()).items()}
                answering = await find_answering(self._some(self._reconciler.moves))
            self._decide(healths, answering, trio.current_time())
            await self._carry_out()
            self._decided.set()
            self._decided = trio.Event()
            with trio.move_on_at(self._reconciler.next_deadline()):
                await self._wake.wait()

    def _some(self, claims: Sequence[Registration]) -> list[tuple[str, int]]:
        """Return the places to try, different ones each time."""
        places = [(claim.host, claim.port) for claim in claims]
        self._tried += MAX_CONNECTS
        first = self._tried % len(places) if places else 0
        return places[first:] + places[:first]

    def _decide(self, healths: HealthByServer, answering: frozenset[tuple[str, int]], now: float) -> None:
        step = self._reconciler.handle_timeout(healths, now, answering)
        if step is not None:
            self._events.tell_changes(step)
            for tell in self.on_decision:
                tell(step, now)
            if step.decision.changes:
                self._reason = _words(step.decision.changes)
                self._settled_in = step.decision.settled_in
        self._events.tell_room(self._reconciler.full)
        state = self._reconciler.state
        if str(state) != self.state:
            self._events.tell_state(state, self.state, now - self.state_since, self._reconciler.kept)
            self.state, self.state_since = str(state), now

    async def _carry_out(self) -> None:
        """Tell the balancer what differs. Drain first: a new plan may take a while."""
        plan, draining = self._reconciler.plan, self._reconciler.draining
        drained = frozenset(server for server in plan.servers if server.key in draining)
        if drained != self._drained:
            await self._balancer.drain(drained)
            self._drained = drained
        if plan != self._applied:
            await self._balancer.apply(plan.because(self._reason, self._settled_in))
            self._applied = plan


def _words(changes: Sequence[Change]) -> str:
    """Return the reason for a change of the file, for the log."""
    words = [
        f"{c.member} {c.reason}" + (f" by {c.successor}" if c.successor else "")
        for c in changes[:MAX_REASON_CHANGES]
    ]
    more = len(changes) - MAX_REASON_CHANGES
    return ", ".join(words) + (f" and {more} more" if more > 0 else "")
