"""A backend whose traffic a test scripts, and the judge of that traffic."""

from collections import Counter
from random import Random

from msgspec.structs import replace

from lb.policy.assessment import AssessedPoll
from lb.policy.error_rate import ErrorRates
from lb.policy.rotation import Cause
from lb.policy.traffic.inputs import BackendRules, Eject, Membership, ProbeResults
from lb.policy.traffic.judge import Judge
from lb.policy.traffic.states import State, Trigger
from lb.policy.view import AttemptCounters, ServerName, ServerView, Traffic, WorkerView
from tests.unit.lb.queries.harness import DRAINED, UP, Balancer

POLLS_PER_SECOND = 5


class Site(Balancer):
    """Sends `rate` requests per second to the servers in rotation, in turn."""

    def __init__(self, count=4, rate=100, seed=0, **options):
        super().__init__(count, **options)
        self.judge, self.rules = Judge(self.error_rates), {"web": BackendRules(eject=Eject.FAILING)}
        self.rate, self.rng = rate, Random(seed)
        self.errors, self.latency = {}, {}  # by server: the share of 500s, and the seconds for a response
        self.cancelled = 0.0  # the share of the requests that clients cancel at once
        self.changes, self.sent, self.failed = [], 0, 0
        self._due, self._in_flight = 0.0, []
        self.run(1)

    @property
    def ejected(self):
        return "".join(sorted(name.server for name in self.actions.ejected))

    @property
    def kept(self):
        return {name.server: reason for name, reason in self.judge.report.kept.items()}

    def run(self, seconds):
        """Return the servers that are ejected after `seconds`."""
        for _ in range(round(seconds * POLLS_PER_SECOND)):
            self.rig.now += 1 / POLLS_PER_SECOND
            self._exchange()
            self.error_rates.observe(WorkerView(taken_at=self.now, servers=dict(self.views)))
            membership = Membership.of(self.rig.node)
            self.judge.observe(self.views, self.decisions.snapshot, dict(self.rules), membership, self.now)
            self.actions = self.judge.decide(ProbeResults())
            if events := [each for each in self.actions.events if State.EJECTED in (each.before, each.after)]:
                self._apply(events)
        return self.ejected

    def _apply(self, events):
        self.changes += [event.change for event in events]
        for event in events:
            assert event.is_return == (event.evidence is None and event.change is not Trigger.SUPERSEDED)
            view, state = self.views[event.server], DRAINED if event.evidence else UP
            if not view.is_down:
                self.views[event.server] = replace(view, traffic=state.traffic, health=state.health)
        self.exclude(Cause.EJECTED, *self.actions.ejected.values())

    def _exchange(self):
        serving = [name.server for name, view in self.views.items() if view.traffic.gets_requests]
        started, aborted = Counter(), Counter()
        self._due += self.rate / POLLS_PER_SECOND
        while self.sent < self._due:
            name = serving[self.sent % len(serving)]
            self.sent += 1
            started[name] += 1
            if self.rng.random() < self.cancelled:
                aborted[name] += 1
            else:
                self._in_flight.append((self.now + self.latency.get(name, 0), name))
        ended = Counter(name for due, name in self._in_flight if due <= self.now)
        self._in_flight = [each for each in self._in_flight if each[0] > self.now]
        for full_name, view in self.views.items():
            name = full_name.server
            errors = sum(self.rng.random() < self.errors.get(name, 0) for _ in range(ended[name]))
            self.failed += errors
            self.views[full_name] = replace(
                view,
                requests=view.requests + started[name] - ended[name] - aborted[name],
                responses=view.responses + ended[name],
                errors=view.errors + errors,
                attempts=AttemptCounters(
                    view.attempts.started + started[name],
                    client_aborts=view.attempts.client_aborts + aborted[name],
                ),
            )


def failing_servers(rates: ErrorRates, names, now: float) -> set[ServerName]:
    """Return those of `names` that their assessments call failing."""
    poll = AssessedPoll(rates, WorkerView(servers=dict.fromkeys(names, ServerView(Traffic.ACTIVE))), now)
    return {name for name in names if poll.server(name).is_failing}


def fall_behind(site, seconds):
    """Let the server a respond ever later, so that it serves a third of its requests."""
    for _ in range(seconds * POLLS_PER_SECOND):
        site.latency["a"] = site.latency.get("a", 0) + 2 / POLLS_PER_SECOND
        site.run(1 / POLLS_PER_SECOND)
    return site.ejected
