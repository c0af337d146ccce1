"""The load balancer on one simulated host: the real decisions, on virtual time.

Every host that starts with the tag ``role=lb`` has a balancer: the `Reconciler` of `lb.policy.reconciler`,
fed with the effects of the host's own core and woken by the simulator's clock. Its file outlasts its process,
as on a disk. Its HAProxy (`lb.sim.haproxy`) has clients. Without orders for the site (`lb.sim.actions`), it
only observes: the cluster behaves the same without it. `lb.sim.change_invariants` judges each step,
`lb.sim.availability` each request.
"""

from __future__ import annotations

from collections import deque
from functools import lru_cache, partial
from math import inf
from random import Random
from typing import TYPE_CHECKING

from gossip.drain.protocol import CUT, NOT_MINE
from gossip.serf.members import MemberStatus
from gossip.sim.driver import TIME_TOLERANCE
from gossip.sim.host import PauseMode
from lb.drain.drain_query import LOOK_INTERVAL as IDLE_LOOK_INTERVAL
from lb.drain.drain_query import MARGIN, Departures
from lb.policy.health import Health
from lb.policy.plan import MemberFact, PlanConfig, Registration, read_registrations
from lb.policy.reconciler import Reconciler
from lb.policy.server_set import ServerSet, SettleConfig
from lb.sim.availability import AvailabilityCheck, Expectation
from lb.sim.change_invariants import check_step
from lb.sim.clients import Clients
from lb.sim.haproxy import HAProxy
from lb.sim.history import ChangeHistory, MemberProcess
from lb.sim.roles import CONTAINER_POOLS, POOL, POOLS, is_container_host
from lb.sim.routing import RoutingCheck
from lb.sim.servers import Servers
from lb.sim.web import Web

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from gossip.serf.effects import Effect
    from gossip.sim.cluster import Cluster
    from gossip.sim.host import Host
    from lb.drain.drain_query import Leaver
    from lb.policy.health import HealthByServer
    from lb.policy.plan import MappedName, Plan, Rejection, Server, ServerKey
    from lb.policy.reconciler import PlanStep
    from lb.sim.haproxy import Request
    from lb.sim.leave import Leave
    from lb.sim.web import Place

PLAN = PlanConfig(backends=(*POOLS, *CONTAINER_POOLS), backend_tag=POOL)
SETTLE = SettleConfig()
FROZEN_RECHECK = 0.25
"""Seconds between two checks whether a frozen balancer runs again."""
WATCH_INTERVAL = 1.0
"""Seconds until a balancer drains the servers of a worker that others started (`lb.haproxy.sync.applier`)."""
LOOK_INTERVAL = 0.05
"""Seconds between two looks at the requests of a server that leaves (`lb.drain.drain_query`)."""


class SimulatedBalancer:
    """The balancer on one host, through all its lives."""

    def __init__(
        self,
        cluster: Cluster,
        servers: Servers,
        answer: Callable[[Leave, str], None],
        host: Host,
        settle: SettleConfig,
        log: deque[str],
    ) -> None:
        self.history = ChangeHistory()
        self.reconciler: Reconciler | None = None  # None while its process is down
        self.drained: Mapping[str, int] = {}  # a person's word
        self._cluster = cluster
        self._servers = servers
        self._answer = answer
        self._config = settle
        self._log = log
        self._file: tuple[Registration, ...] = ()
        self._host = host
        self._clock = -inf  # the host's monotonic time, as last passed to the reconciler
        self._wake_at = inf  # the world's time
        self._departures = Departures()
        self._leavers: dict[str, Leaver] = {}
        self._told: tuple[Plan | None, frozenset[ServerKey]] = (None, frozenset())  # what HAProxy was told
        seed = f"{cluster.seed}/{host.name}"
        schedule = cluster.schedule
        self.haproxy = HAProxy(schedule, Random(f"haproxy/{seed}"), partial(servers.connect, host))
        self.haproxy.on_worker = self._watch
        promises = {pool: AvailabilityCheck(host.name, partial(self._able, pool)) for pool in PLAN.backends}
        self._routing = RoutingCheck(PLAN)
        self.clients = Clients(seed, schedule, self.haproxy.send, promises, self._is_misrouted, log)
        self.clients.start()

    def start(self, host: Host) -> None:
        """Begin a life beside the agent that has just started on `host`."""
        assert host.node is not None, "a balancer without an agent"
        self._host = host
        self._clock = -inf
        self.reconciler = Reconciler(ServerSet(self._config), PLAN, _ignore)
        self.reconciler.drained = self.drained
        now = self._local_time(host)
        self.reconciler.start_from(self._file, now)
        self._departures = Departures(self.reconciler.plan.servers, self._cluster.now)
        self.reconciler.begin(host.node, now)
        self._told = (None, frozenset())
        self._routing.interrupt(self._cluster.now)
        self._wake_at = inf
        self.look()

    def stop(self) -> None:
        """Stop with the agent; the file stays, and HAProxy."""
        self._leavers.clear()
        self.reconciler = None

    def obey(self, drained: Mapping[str, int]) -> None:
        """Drain these members because a person says so, from now on and in all lives."""
        self.drained = drained
        if self.reconciler is not None:
            self.reconciler.drained = drained
            self.look()

    def say_when_drained(self, leave: Leave, deadline: float) -> None:
        """Answer a member that leaves, as `lb.drain.drain_query` does; it may ask several times."""
        name = leave.host.name
        if self.reconciler is not None and name not in self._leavers:
            now = self._cluster.now
            servers = self.reconciler.plan.servers
            self._leavers[name] = leaver = self._departures.admit(name, servers, deadline - MARGIN, now)
            self._look_at(leaver, leave, self._host.life)

    def look(self) -> None:
        """Check whether anything is due, once the current event is over."""
        if self.reconciler is not None:
            self._arm(self._cluster.now)

    def observe(self, host: Host, effects: Sequence[Effect]) -> None:
        """Process the agent's effects; the consequences follow after the agent's own work."""
        assert self.reconciler is not None, "effects of an agent that is down"
        self._routing.observe(effects, self._cluster.now)
        if self.reconciler.observe(effects, self._local_time(host)):
            self.look()

    def _look_at(self, leaver: Leaver, leave: Leave, life: int) -> None:
        host, now = self._host, self._cluster.now
        if host.life != life or self.reconciler is None:
            return
        if host.stall is PauseMode.NONE:
            look = self.haproxy.look()
            if look is not None and leaver.servers:
                leaver.judge(look)
            if leaver.answer == NOT_MINE or leaver.is_certain(now):
                self._tell(self.reconciler, leaver, leave)
                return
        pause = IDLE_LOOK_INTERVAL if leaver.idle_looks else LOOK_INTERVAL
        self._cluster.schedule.at(now + pause, partial(self._look_at, leaver, leave, life))

    def _tell(self, lb: Reconciler, leaver: Leaver, leave: Leave) -> None:
        now, name = self._cluster.now, self._host.name
        del self._leavers[leaver.name]
        self._departures.note(leaver, lb, now)
        if leaver.servers:
            self._log.append(f"{now:9.3f}  {name} tells {leaver.name}: {leaver.answer.decode()}")
        if not leaver.answer.startswith(CUT):
            self._servers.release(leave.host, name, leaver.answer)
        self._answer(leave, name)

    def _arm(self, at: float) -> None:
        if at < self._wake_at:
            self._wake_at = at
            self._cluster.schedule.at(at, partial(self._wake, self._host.life, at))

    def _wake(self, life: int, at: float) -> None:
        host, lb = self._host, self.reconciler
        if lb is None or host.life != life or self._wake_at != at:
            return
        self._wake_at = inf
        if host.stall is PauseMode.ALL:
            self._routing.interrupt(self._cluster.now + FROZEN_RECHECK)
            self._arm(self._cluster.now + FROZEN_RECHECK)
            return
        now = self._local_time(host)
        if 0.0 < lb.next_deadline() - now < TIME_TOLERANCE:
            now = self._clock = lb.next_deadline()
        self._decide(lb, self.haproxy.healths(lb.plan.servers) if lb.needs_health(now) else {}, host, now)
        self._arm(self._cluster.now + (lb.next_deadline() - now))

    def _local_time(self, host: Host) -> float:
        # `host.local_time` would work, but an observer must not change anything.
        self._clock = max(self._clock, host.last_now, self._cluster.now + host.offset)
        return self._clock

    def _decide(self, lb: Reconciler, healths: HealthByServer, host: Host, now: float) -> None:
        there = [(c.host, c.port) for c in lb.moves if self._accepts(c)]
        step = lb.handle_timeout(healths, now, there)
        if step is not None:
            self._log.append(f"{self._cluster.now:9.3f}  {host.name} {_in_words(step)}")
            check_step(step, self._answers, self._is_up, self._cluster.now, self._log)
            self.history.record(step, self._process, self._cluster.now)
            self._file = tuple(_claim(server) for server in step.after.servers)
        self._carry_out(lb)
        if step is not None:
            self.clients.look()

    def _carry_out(self, lb: Reconciler) -> None:
        """Tell HAProxy what differs, as `lb.controller` does."""
        plan, drained = self._told
        if lb.draining.keys() != drained or plan is None:
            self.haproxy.drain(lb.draining.keys())
        if lb.plan != plan:
            self.haproxy.change(lb.plan)
            self.haproxy.drain(lb.draining.keys())
        self._told = (lb.plan, frozenset(lb.draining))

    def _watch(self) -> None:
        """HAProxy has a new worker: it knows of no drain."""
        self._routing.interrupt(self._cluster.now)
        self._cluster.schedule.at(self._cluster.now + WATCH_INTERVAL, self._drain_again)

    def _drain_again(self) -> None:
        if self.reconciler is not None and self._host.stall is PauseMode.NONE:
            self.haproxy.drain(self.reconciler.draining.keys())

    # --- the truth

    def _answers(self, server: Server) -> bool:
        web = self._servers.connect(self._host, (server.host, server.port))
        return isinstance(web, Web) and web.backend == server.backend

    def _accepts(self, claim: Registration) -> bool:
        return isinstance(self._servers.connect(self._host, (claim.host, claim.port)), Web)

    def _is_misrouted(self, request: Request) -> bool:
        node = self._host.node
        assert request.sent_to is not None, "a response to a request that was sent nowhere"
        assert request.web is not None, "a response from no process"
        if node is None or self._host.stall is not PauseMode.NONE:
            return False
        return self._routing.is_broken(request.sent_to, request.web, node.members(), request.since)

    def _is_up(self, server: Server) -> bool:
        """Tell what HAProxy says."""
        return self.haproxy.healths([server]).get(server.key, Health.UNKNOWN).is_up

    def _able(self, pool: str) -> dict[Place, tuple[Web, Expectation]]:
        """Return the servers of `pool` that answer, and what to make of them."""
        return {
            place: (web, self._standing(place, web))
            for place, web in self._servers.of(pool)
            if self._servers.connect(self._host, place) is web and not self._is_withdrawn(place, web)
        }

    def _is_withdrawn(self, place: Place, web: Web) -> bool:
        """Return whether `web` is a container that its agent has withdrawn, as far as this host knows."""
        member = self._host.node.member(web.owner) if self._host.node is not None else None
        if member is None or not is_container_host(member.tags):
            return False
        return (web.backend, *place) not in _advertised(member.address.host, tuple(member.tags.items()))

    def _standing(self, place: Place, web: Web) -> Expectation:
        host = self._host
        member = (
            host.node.member(web.owner) if host.node is not None and host.stall is PauseMode.NONE else None
        )
        if member is not None and member.status is MemberStatus.ALIVE:
            advertised = _advertised(member.address.host, tuple(member.tags.items()))
            if (web.backend, *place) in advertised:
                return Expectation.UNWANTED if web.owner in self.drained else Expectation.WANTED
        return Expectation.UNWANTED if self.haproxy.lists(web.backend, place) else Expectation.UNKNOWN

    def _process(self, member: str) -> MemberProcess:
        host = self._cluster.hosts.get(member)
        if host is None or host.node is None:
            return MemberProcess(host.life if host is not None else 0, MemberStatus.NONE, None)
        fact = MemberFact(member, host.node.status, host.address.host, host.node.tags)
        claims = read_registrations(fact, PLAN)[0] if fact.status is MemberStatus.ALIVE else []
        return MemberProcess(host.life, fact.status, next(iter(claims), None))


@lru_cache(maxsize=1024)  # the clients ask for every server before every request
def _advertised(host: str, tags: tuple[tuple[str, str], ...]) -> frozenset[tuple[str, str, int]]:
    """Return the backend, host and port of each server that a member with these tags advertises."""
    claims, _ = read_registrations(MemberFact("", MemberStatus.ALIVE, host, dict(tags)), PLAN)
    return frozenset(claim.endpoint for claim in claims)


def _in_words(step: PlanStep) -> str:
    changes = [f"{each.member} {each.reason}" for each in step.decision.changes]
    draining = [f"{key[0]} ({why.value})" for key, why in step.decision.draining.items()]
    return f"changes: {', '.join(changes) or 'nothing'}; drains: {', '.join(draining) or 'nobody'}"


def _claim(server: Server) -> Registration:
    return Registration(
        server.backend, server.member, server.host, server.port, server.weight, server.instance
    )


def _ignore(_oddity: Rejection | MappedName) -> None:
    """Ignore it: a simulated balancer has no log."""
