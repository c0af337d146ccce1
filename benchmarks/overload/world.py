"""Runs a scenario behind HAProxy alone, or with the judge and ejection. Both get the same requests."""

from collections import Counter
from collections.abc import Iterator
from functools import lru_cache
from math import inf
from random import Random

from benchmarks.overload.application import Request
from benchmarks.overload.proxy import BACKEND, Proxy
from benchmarks.overload.scenario import SLOW_PAGE_SIZE, Balance, Scenario
from lb.policy.error_rate import ErrorRates
from lb.policy.plan import PlanConfig, Registration
from lb.policy.reconciler import Reconciler
from lb.policy.server_set import ServerSet, SettleConfig
from lb.policy.traffic.hung import POLL_INTERVAL
from lb.policy.traffic.inputs import Affinity, BackendRules, Eject, Membership, ProbeResults
from lb.policy.traffic.judge import Judge
from lb.policy.traffic.states import Event
from lb.policy.view import ServerName, WorkerView
from lb.sim.clients import IDEMPOTENT_SHARE

MAX_LOSS = 2.0
"""Percentage points of the requests that clients may lose with the judge, beyond those without it."""
CLIENTS, SESSION_TIME = 120, 60.0
"""So many clients are active at a time, each for so many seconds."""
SUSPECT_AFTER, FAILED_AFTER = 1.0, 5.0
"""Seconds after which gossip suspects a frozen host, and marks it as failed."""
_AFFINITIES = {Balance.COOKIE: Affinity.SESSION, Balance.SOURCE: Affinity.HASH}


class World:
    """One run of `scenario`. `events` has the judge's decisions with their times."""

    def __init__(self, scenario: Scenario, *, has_judge: bool = True, eject: Eject = Eject.FAILING) -> None:
        self.proxy = Proxy(scenario)
        self.events: list[tuple[float, Event]] = []
        self._scenario = scenario
        self._now = 0.0
        self.has_acted = False  # whether the judge has changed anything in HAProxy
        self._sent = Counter[int]()  # by second
        self._rates = ErrorRates()
        self.judge = Judge(self._rates) if has_judge else None
        affinity = _AFFINITIES.get(scenario.balance, Affinity.NONE)
        eject = Eject.NEVER if affinity is Affinity.HASH else eject
        self._rules = {BACKEND: BackendRules(eject=eject, affinity=affinity)}
        policy = Reconciler(ServerSet(SettleConfig()), PlanConfig(backends=(BACKEND,)), lambda _: None)
        numbered = enumerate(self.proxy.servers, 1)
        policy.start_from(
            (Registration(BACKEND, name.server, "10.0.0.1", port, 1) for port, name in numbered), 0.0
        )
        self._decisions = policy.snapshot

    def run(self) -> "World":
        """Send all requests, and wait for their ends."""
        for request in _requests(self._scenario):
            while self._now <= request.sent_at:
                self.proxy.advance(self._now)
                if self.judge is not None:
                    self._poll(self.judge, self._now)
                self.proxy.update_rotation(self._now)
                self._now += POLL_INTERVAL
            self._sent[int(request.sent_at)] += 1
            self.proxy.send(request)
        self.proxy.advance()
        return self

    def failed(self, since: float = 0.0, until: float = inf) -> float:
        """Return the percentage of the requests of that time that got no good response in time."""
        seconds = [second for second in self._sent if since <= second < until]
        served = sum(self.proxy.served[second] for second in seconds)
        return 100 * (1 - served / sum(self._sent[second] for second in seconds))

    def _poll(self, judge: Judge, now: float) -> None:
        servers = self.proxy.servers
        views = {name: server.view() for name, server in servers.items()}
        self._rates.observe(WorkerView(None, now, views))
        membership = Membership(self._is_suspect, self._has_failed, now, SUSPECT_AFTER)
        probes = judge.observe(views, self._decisions, self._rules, membership, now)
        frozen = {each.full_name for each in probes.servers if self._is_frozen(each.member, 0.0)}
        actions = judge.decide(ProbeResults(set(probes.members), frozen))
        for name, server in servers.items():
            server.is_drained = name in actions.ejected or name in actions.hung or name in actions.stalled
        for name in actions.to_mark_up:
            servers[name].mark_up()
        self.has_acted |= any((actions.ejected, actions.hung, actions.stalled, actions.to_mark_up))
        self.events += [(now, event) for event in actions.events]

    def _is_suspect(self, member: str) -> bool:
        return self._is_frozen(member, SUSPECT_AFTER)

    def _has_failed(self, member: str) -> bool:
        return self._is_frozen(member, FAILED_AFTER)

    def _is_frozen(self, member: str, seconds_ago: float) -> bool:
        return self.proxy.servers[ServerName(BACKEND, member)].application.is_frozen(self._now - seconds_ago)


def gain(scenario: Scenario) -> float:
    """Return the percentage points of the requests that the judge saves. A loss is negative."""
    judged = World(scenario).run()
    if not judged.has_acted:
        return 0.0  # the second run would be identical
    return World(scenario, has_judge=False).run().failed() - judged.failed()


@lru_cache(maxsize=1)  # both runs of a scenario need them
def _requests(scenario: Scenario) -> tuple[Request, ...]:
    return tuple(_generate_requests(scenario))


def _generate_requests(scenario: Scenario) -> Iterator[Request]:
    """Yield requests at random times. Clients do not slow down when the servers do."""
    rng, now = Random(f"requests/{scenario.seed}"), 0.0
    random = rng.random
    for until, load in scenario.loads:
        rate = load * scenario.capacity
        while (now := now + rng.expovariate(rate)) < until:
            is_bad_client = random() < scenario.bad_client
            client = -1 if is_bad_client else int(CLIENTS * (now / SESSION_TIME + random()))
            is_broken = is_bad_client or random() < scenario.shared_errors
            is_idempotent, is_long_poll = random() < IDEMPOTENT_SHARE, random() < scenario.long_polls
            size, luck = 0.5 + random(), random()
            if luck < scenario.slow_pages:
                size *= SLOW_PAGE_SIZE
            yield Request(now, client, is_idempotent, is_broken, is_long_poll, size, luck)
