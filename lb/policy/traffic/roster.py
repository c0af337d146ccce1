"""Keeps a `ServerRecord` of each server, and picks out the servers whose counters show trouble.

This is the judge's only pass over all servers. The rules read only the few `BackendRecord.troubled`.

Each poll has two steps:

1. If the servers, the policy's decisions or the rules have changed, match the servers to their records. A
   server that was replaced or deployed gets a new record, so that it is not judged by its predecessor.
2. Update each record from HAProxy's view of the server. Skip an idle, healthy server whose view is unchanged.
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
from lb.policy.traffic.states import Event, History, ServerRecord, State, Trigger
from lb.policy.view import CheckState, ServerName, Servers, Traffic

_UNAVAILABLE = Traffic.DOWN, Traffic.MAINTENANCE
_NO_RESULT = CheckState.SLOW, CheckState.UNREACHABLE, CheckState.PENDING  # a new worker has no result yet


@dataclass(slots=True, eq=False)
class BackendRecord:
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

    def excess_delay(
        self, minimum: float, ignored: Container[ServerName] = (), *, is_confirmed: bool = False
    ) -> float:
        """Return the seconds of unusual delay on most serving servers, or 0 if that is below `minimum`."""
        if not any(each.queue and each.queue.excess >= minimum for each in self.records):
            return 0.0
        servers = [each for each in self.serving() if each.name not in ignored]
        delays = [each.confirmed_delay if is_confirmed else each.excess_delay for each in servers]
        delay = median_low(delays) if delays else 0.0
        return delay if delay >= minimum else 0.0


class ServerRecords:
    """The records of the servers in the backends that have rules."""

    def __init__(self, rates: ErrorRates) -> None:
        self.backends: dict[str, BackendRecord] = {}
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
            self._names = names
            self._decisions = decisions
            self._rules = rules
            events += self._match(views, decisions, now)
        for backend in self.backends.values():
            events += self._read_backend(backend, views, now)
        return events

    def _match(self, views: Servers, decisions: PolicySnapshot, now: float) -> Iterator[Event]:
        """Give each server in `views` a record. A deploy can replace a server between two polls."""
        planned = decisions.plan.server_by_name
        served = {name: backend.served for name, backend in self.backends.items()}
        self.backends = {
            name: BackendRecord(name, each, served=served.get(name, 0)) for name, each in self._rules.items()
        }
        previous, self.records = self.records, {}
        for name, view in views.items():
            if name.backend not in self.backends:
                continue
            server = planned.get(name)  # None for a server that the operator has configured
            record = previous.get(name)
            deploys = _started_deploys(server, decisions) if server else frozenset()
            if record is None or _is_replaced(record, server, deploys):
                record = ServerRecord(name, view, self._rates.total(name), deploys=deploys)
            causes = decisions.causes.get(server.key, ()) if server else ()
            record.planned = server
            record.is_at_rest = False
            record.has_other_cause = any(each.cause is not Cause.EJECTED for each in causes)
            self.records[name] = record
            self.backends[name.backend].records.append(record)
        for name, record in previous.items():
            if self.records.get(name) is not record:
                yield record.apply(Trigger.SUPERSEDED, now)

    def _read_backend(self, backend: BackendRecord, views: Servers, now: float) -> Iterator[Event]:
        """Update the records of `backend`, its totals and its list of troubled servers."""
        attempts = failed = 0
        backend.troubled = []
        for record in backend.records:
            view = views[record.name]
            if view is record.view and record.is_at_rest:
                record.latest = NO_ATTEMPTS
                continue
            record.view = view
            self._read_counters(record)
            _read_check(record, now)
            if record.queue is not None or record.waiting >= MIN_WAITING:
                _update_queue(record, now)
            if event := _follow_rotation(record, backend, now):
                yield event
            if record.latest.total and record.is_serving:
                attempts += record.latest.total
                failed += record.latest.failed
            if record.is_troubled:
                backend.troubled.append(record)
                record.is_at_rest = False
            else:  # open requests and queues age even if the view stays the same
                record.is_at_rest = view.requests == 0 and record.queue is None
        backend.latest = Attempts(attempts, failed)
        backend.served += attempts - failed

    def _read_counters(self, record: ServerRecord) -> None:
        """Record the server's attempts since the previous poll, and its waiting requests."""
        before, after = record.total, self._rates.total(record.name)
        # The counts start again if the server was deleted and added between two polls.
        if after is before or after.total < before.total:
            record.latest = NO_ATTEMPTS
        else:
            record.latest = (after - before).attempts
        record.total = after
        record.waiting = self._rates.waiting(record.name) if record.view.requests else 0
        record.history.served += record.latest.total - record.latest.failed


def _read_check(record: ServerRecord, now: float) -> None:
    """Record the result of the server's health check, or since when its checks cannot connect."""
    state = record.view.check.state
    if state not in _NO_RESULT:
        record.has_passed_check = state is CheckState.PASSED
        record.unreachable_since = inf
    elif state is CheckState.UNREACHABLE:
        record.unreachable_since = min(record.unreachable_since, now)


def _update_queue(record: ServerRecord, now: float) -> None:
    """Estimate how long the server's requests wait. Drop the estimate once its queue is unused."""
    queue = record.queue or Queue(now)
    queue.update(record.view, record.waiting, record.latest, now)
    if queue.excess > NOTICEABLE_DELAY:
        record.queued_at = now
    record.queue = None if queue.is_unused(now) else queue


def _follow_rotation(record: ServerRecord, backend: BackendRecord, now: float) -> Event | None:
    """Apply and return the server's transition to or from `State.OUT`, in which no rule judges it."""
    belongs_out = record.has_other_cause or record.view.traffic in _UNAVAILABLE or not record.view.is_http
    if belongs_out:
        if record.view.check.state is CheckState.REFUSED:  # unlike a timeout, this shows a restart
            record.started_at = None
        if record.state in (State.OUT, State.HUNG):  # only `lb.policy.traffic.hung` ends a hang
            return None
        return record.apply(Trigger.SUPERSEDED, now)
    if record.state is State.OUT:
        record.history = History(has_joined=backend.served > 0 and not record.deploys)
        if record.started_at is None:
            record.started_at = now if backend.served > 0 else -inf
        return record.apply(Trigger.ENTERS, now)
    return None


def _is_replaced(record: ServerRecord, server: Server | None, deploys: frozenset[str]) -> bool:
    """Return whether `record` describes another server, or the time before one of `deploys`."""
    has_new_deploy = not deploys.issubset(record.deploys)
    return has_new_deploy or _identity(record.planned) != _identity(server)


def _identity(server: Server | None) -> object:
    return None if server is None else (server.key, server.host, server.port)


def _started_deploys(server: Server, decisions: PolicySnapshot) -> frozenset[str]:
    """Return the IDs of the deploys of `server` that have their turn, or have failed."""
    member = decisions.members.get(server.member)
    holds = member.holds_of(server) if member else ()
    return frozenset(hold.id for hold in holds if hold.kind is Kind.DEPLOY and not hold.is_waiting)
