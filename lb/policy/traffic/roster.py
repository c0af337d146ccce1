"""Keeps a `ServerRecord` of each server, and picks out the servers whose counters show trouble.

This is the judge's only pass over all servers. The rules read `Backend.troubled`, which is usually empty.
"""

from collections.abc import Container, Iterator, Mapping
from dataclasses import dataclass, field
from math import inf
from statistics import median_low

from gossip.drain.comparison import NO_ATTEMPTS, Attempts
from gossip.drain.holds import Kind
from lb.policy.error_rate import ErrorRates
from lb.policy.plan import Server
from lb.policy.rotation import Cause
from lb.policy.snapshot import PolicySnapshot
from lb.policy.traffic.inputs import BackendRules
from lb.policy.traffic.queues import MIN_WAITING, NOTICEABLE_DELAY, Queue
from lb.policy.traffic.states import Change, Event, History, ServerRecord, State
from lb.policy.view import CheckState, ServerName, Servers, ServerView, Traffic

_UNAVAILABLE = Traffic.DOWN, Traffic.MAINTENANCE
_NO_RESULT = CheckState.SLOW, CheckState.UNREACHABLE, CheckState.PENDING  # a new worker has no result yet


@dataclass(slots=True, eq=False)
class Backend:
    """The servers of one backend, as of the latest poll."""

    name: str
    rules: BackendRules
    records: list[ServerRecord] = field(default_factory=list)
    troubled: list[ServerRecord] = field(default_factory=list)
    latest: Attempts = NO_ATTEMPTS  # of the serving servers, since the previous poll
    served: int = 0  # their good responses so far

    def serving(self) -> list[ServerRecord]:
        """Return the servers that get requests, and that the judge leaves in rotation."""
        return [record for record in self.records if record.is_serving]

    def excess_delay(self, minimum: float, ignored: Container[ServerName] = ()) -> float:
        """Return the seconds of unusual delay on most serving servers, or 0 if that is below `minimum`."""
        if not any(each.queue and each.queue.excess >= minimum for each in self.records):
            return 0.0
        delay = median_low(
            [each.excess_delay for each in self.serving() if each.name not in ignored] or [0.0]
        )
        return delay if delay >= minimum else 0.0


class ServerRecords:
    """The records of the servers in the backends that have rules."""

    def __init__(self, rates: ErrorRates) -> None:
        self.backends: dict[str, Backend] = {}
        self.records: dict[ServerName, ServerRecord] = {}
        self._rates = rates
        self._names: list[ServerName] = []
        self._decisions: PolicySnapshot | None = None
        self._rules: Mapping[str, BackendRules] = {}

    def update(
        self, views: Servers, decisions: PolicySnapshot, rules: Mapping[str, BackendRules], now: float
    ) -> list[Event]:
        """Take a poll, and return the transitions to and from `State.OUT`."""
        events: list[Event] = []
        names = list(views)
        if decisions is not self._decisions or rules != self._rules or names != self._names:
            self._names, self._decisions, self._rules = names, decisions, rules
            events += self._match(views, decisions, now)
        for backend in self.backends.values():
            events += self._read_backend(backend, views, now)
        return events

    def _match(self, views: Servers, decisions: PolicySnapshot, now: float) -> Iterator[Event]:
        """Give each server in `views` a record. A deploy can replace a server between two polls."""
        planned = {server.full_name: server for server in decisions.plan.servers}
        served = {name: backend.served for name, backend in self.backends.items()}
        self.backends = {
            name: Backend(name, each, served=served.get(name, 0)) for name, each in self._rules.items()
        }
        previous, self.records = self.records, {}
        for name, view in views.items():
            if name.backend not in self.backends:
                continue
            server, record = planned.get(name), previous.get(name)
            deploys = _started_deploys(server, decisions) if server else frozenset()
            if record is None or _identity(record.planned) != _identity(server) or deploys - record.deploys:
                record = ServerRecord(name, view, self._rates.total(name), deploys=deploys)
            causes = decisions.causes.get(server.key, ()) if server else ()
            record.planned, record.is_at_rest = server, False
            record.has_other_cause = any(each.cause is not Cause.EJECTED for each in causes)
            self.records[name] = record
            self.backends[name.backend].records.append(record)
        for name, record in previous.items():
            if self.records.get(name) is not record:
                yield record.apply(Change.SUPERSEDED, now)

    def _read_backend(self, backend: Backend, views: Servers, now: float) -> Iterator[Event]:
        attempts = failed = 0
        backend.troubled = []
        for record in backend.records:
            view = views[record.name]
            if view is record.view and record.is_at_rest:
                record.latest = NO_ATTEMPTS
                continue
            self._read(record, view, now)
            is_out = record.has_other_cause or view.traffic in _UNAVAILABLE or not view.is_http
            if record.state is State.OUT:
                if not is_out:
                    record.history = History(has_joined=backend.served > 0 and not record.deploys)
                    yield record.apply(Change.ENTERS, now)
            elif is_out and record.state is not State.HUNG:
                yield record.apply(Change.SUPERSEDED, now)
            if record.latest.total and record.is_serving:
                attempts += record.latest.total
                failed += record.latest.failed
            is_troubled = record.is_troubled
            record.is_at_rest = not (is_troubled or record.queue or view.requests)
            if is_troubled:
                backend.troubled.append(record)
        backend.latest = Attempts(attempts, failed)
        backend.served += attempts - failed

    def _read(self, record: ServerRecord, view: ServerView, now: float) -> None:
        total = self._rates.total(record.name)
        # The counts start again if the server was deleted and added between two polls.
        if total is record.total or total.total < record.total.total:
            record.latest = NO_ATTEMPTS
        else:
            record.latest = (total - record.total).attempts
        record.view, record.total = view, total
        record.waiting = self._rates.waiting(record.name) if view.requests else 0
        record.history.served += record.latest.total - record.latest.failed
        if view.check.state not in _NO_RESULT:
            record.has_passed_check = view.check.state is CheckState.PASSED
            record.unreachable_since = inf
        elif view.check.state is CheckState.UNREACHABLE:
            record.unreachable_since = min(record.unreachable_since, now)
        if record.queue is None and record.waiting < MIN_WAITING:
            return
        queue = record.queue or Queue(now)
        queue.update(record.waiting, record.latest, now)
        if queue.excess > NOTICEABLE_DELAY:
            record.queued_at = now
        record.queue = None if queue.is_unused(now) else queue


def _identity(server: Server | None) -> object:
    return server and (server.key, server.host, server.port)


def _started_deploys(server: Server, decisions: PolicySnapshot) -> frozenset[str]:
    """Return the IDs of the deploys of `server` that have their turn, or have failed."""
    member = decisions.members.get(server.member)
    holds = member.holds_of(server) if member else ()
    return frozenset(hold.id for hold in holds if hold.kind is Kind.DEPLOY and not hold.is_waiting)
