"""Decides which servers are ejected because they are clearly worse than their peers. No I/O.

**Evidence.** A server's first failed attempt starts a *tally* of its attempts and of its peers' attempts. The
tally is dropped as soon as the server is about as good as its peers. Unlike a time window, a tally is not
diluted by the good time before the fault, and it grows as long as a site with little traffic needs.
`gossip.drain.comparison` judges the tally.

A hung server fails no attempt until a timeout expires. A second tally therefore runs while a server has
requests and serves none. If the requests pile up only on that server, they count as failed after `HANG_TIME`.

**Limits.** Ejected hosts and deploying hosts together stay within ``max_unavailable``. At least
``min_servers`` servers, and at least half of the servers, stay in rotation.

**Return.** An ejected server is tried again after `BACKOFF`. It returns earlier if the backend needs it, if
its peers begin to fail as well, or if it was only slow. A deploy, a drain or a failed health check takes over
from the ejection.

A server that serves most of its requests still adds capacity. It therefore also returns if the requests pile
up on its peers, or if other hosts have since used up the limits.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from statistics import median_low
from typing import NamedTuple

from msgspec import Struct

from gossip.backoff import Backoff
from gossip.drain.comparison import DEFAULT_CONFIDENCE, NO_ATTEMPTS, Attempts, Confidence, is_clearly_worse
from gossip.drain.holds import Kind
from lb.policy.error_rate import ErrorRates
from lb.policy.plan import Server, ServerKey
from lb.policy.rotation import Cause
from lb.policy.snapshot import PolicySnapshot
from lb.policy.view import Responses, ServerName, Servers, ServerView, Traffic

BACKOFF = Backoff(10.0, 60.0)
"""Seconds for which a server stays out. Each retry of a broken server fails a few requests."""
PROBATION_TIME = 60.0
"""Seconds after a retry in which less evidence ejects the server again, and its backoff grows."""
CONFIDENCE = Confidence(1e-8, 5)
"""For the first ejection. Every server is judged five times a second, all day."""
MIN_EXCESS = 0.05
"""A tally is dropped unless the server's failure rate exceeds that of its peers by this much."""
MIN_FAILING_TIME = 0.5
"""Seconds for which the failures must go on. A worker that crashes fails its requests all at once."""
HANG_TIME, PROBATION_HANG_TIME = 5.0, 1.0
"""Seconds without a good response after which a server may count as hung."""
COLD_HANG_TIME = 20.0
"""Seconds after which a server that has never served may count as hung. It may be warming up."""
SPARE_TIME = 300.0
"""Seconds for which an ejection that has not helped is not repeated, unless the server gets much worse."""
TALLY_TIME, TALLY_FAILURES = 10.0, 100
"""A tally that is this old and this large starts again, so that it shows when the server gets worse."""
MIN_WAITING = 10
"""A backend is assumed to cope with this many waiting requests."""
PILE_UP_FACTOR = 4
"""A hung server has this many times the waiting requests of its peers. Long polls wait on all servers."""
PEER_WINDOW = 2.0
"""Seconds of the peers' responses with which an ejected server is compared."""


class Change(StrEnum):
    """Why an ejection has begun or ended. The values appear in the log."""

    FAILS = "it fails more requests than the other servers"
    HANGS = "it responds to no request, unlike the other servers"
    RETRY = "it is tried again"
    NEEDED = "the backend has too few other servers"
    SHARED = "the other servers fail too"
    OVERLOAD = "requests pile up on the other servers"
    RESPONDS = "it has responded after all"
    SUPERSEDED = "it is drained, down or removed, or ejection is off"


class Ejection(NamedTuple):
    """An ejection, with its evidence. It lasts for at most `duration` seconds."""

    change: Change
    own: Attempts
    peers: Attempts
    since: float
    duration: float

    @property
    def adds_capacity(self) -> bool:
        """Whether the server served most of its requests, so that its peers may miss it."""
        return not self.own.mostly_fail


class EjectionEvent(NamedTuple):
    """The `ejection` of `server` has begun. If `ejection` is None, an ejection has ended."""

    server: ServerName
    change: Change
    ejection: Ejection | None = None


class _Tally(Struct, frozen=True, gc=False):
    """The attempts of a server and of its peers since a moment."""

    since: float
    own: Attempts = NO_ATTEMPTS
    peers: Attempts = NO_ATTEMPTS

    def plus(self, own: Attempts, peers: Attempts) -> "_Tally":
        return _Tally(self.since, self.own + own, self.peers + peers)


@dataclass(slots=True)
class _Record:
    """What is known about one server."""

    view: ServerView
    total: Responses
    key: ServerKey | None = None  # None if the server cannot be ejected, such as one of the operator's own
    deploys: frozenset[str] = frozenset()  # those that had started when the record began
    latest: Attempts = NO_ATTEMPTS  # since the previous view
    waiting: int = 0  # requests without a response header
    failures: _Tally | None = None
    silence: _Tally | None = None
    ejection: Ejection | None = None
    retries: int = 0  # in a row
    probation_until: float = 0.0
    longest_silence: float = 0.0  # seconds, of the last ejection that ended with a response
    spared_until: float = 0.0
    is_warm: bool = False  # it has served a request
    usual_waiting: int = 0  # the waiting requests of the whole backend when the server was ejected

    def describes(self, key: ServerKey | None, deploys: frozenset[str], total: Responses) -> bool:
        """Return whether the server is still the same. A deploy can replace it between two views."""
        was_added_again = total.total < self.total.total
        return key == self.key and deploys <= self.deploys and not was_added_again

    @property
    def is_serving(self) -> bool:
        return self.ejection is None and self.view.traffic.gets_requests

    @property
    def has_succeeded(self) -> bool:
        return self.latest.total > self.latest.failed


class _Limits:
    """How many servers of one backend may be ejected. It follows changes of the backend's `records`."""

    def __init__(self, records: Mapping[ServerName, _Record], decisions: PolicySnapshot) -> None:
        backend = next(iter(records)).backend
        planned = [server for server in decisions.plan.servers if server.backend == backend]
        self._records = records.values()
        self._min_servers = decisions.min_servers
        self._weighted = sum(server.weight > 0 for server in planned)
        self._max_hosts = decisions.config.unavailable_limit(backend, len({each.member for each in planned}))
        self._deploying = {server.member for server in planned if _started_deploys(server, decisions)}

    def allows(self, member: str, ejection: Ejection) -> bool:
        """Return whether one more server of `member` may be ejected."""
        if len(self._unavailable() | {member}) > self._max_hosts:
            return False
        ejected = sum(record.ejection is not None for record in self._records)
        return self._serving() - 1 >= max(ejected + 1, self._must_serve(ejection))

    def needs_back(self, ejection: Ejection) -> bool:
        """Return whether an ejected server must return, because other servers have left the rotation."""
        if ejection.adds_capacity and len(self._unavailable()) > self._max_hosts:
            return True
        return self._serving() < self._must_serve(ejection)

    def _unavailable(self) -> set[str]:
        return self._deploying | {each.key[0] for each in self._records if each.key and each.ejection}

    def _serving(self) -> int:
        return sum(record.is_serving for record in self._records)

    def _must_serve(self, ejection: Ejection) -> float:
        return max(self._min_servers, self._weighted / 2) if ejection.adds_capacity else self._min_servers


class Ejector:
    """Finds the servers to eject in successive views of the load balancer."""

    def __init__(self, rates: ErrorRates) -> None:
        self._rates = rates
        self._records: dict[ServerName, _Record] = {}

    @property
    def ejected(self) -> Mapping[ServerName, ServerKey]:
        """The servers that should be out of rotation now."""
        return {name: each.key for name, each in self._records.items() if each.key and each.ejection}

    def update(
        self, decisions: PolicySnapshot, servers: Servers, backends: Collection[str], now: float
    ) -> list[EjectionEvent]:
        """Take a view that the error rates have observed, and return the changes.

        Only servers of `backends` are ejected.
        """
        ejected = [name for name, record in self._records.items() if record.ejection]
        self._records = dict(self._read(decisions, servers, backends))
        ended = (name for name in ejected if name not in self._records or not self._records[name].ejection)
        events = [EjectionEvent(name, Change.SUPERSEDED) for name in ended]
        by_backend: dict[str, dict[ServerName, _Record]] = defaultdict(dict)
        for name, record in self._records.items():
            by_backend[name.backend][name] = record
        for records in by_backend.values():
            _update_tallies([record for record in records.values() if record.is_serving], now)
            events += self._end_ejections(records, decisions, now)
            events += _begin_ejections(records, decisions, now)
        return events

    def _read(
        self, decisions: PolicySnapshot, servers: Servers, backends: Collection[str]
    ) -> Iterator[tuple[ServerName, _Record]]:
        """Yield the records of the HTTP servers that are in rotation, or are out only for an ejection."""
        planned = {server.full_name: server for server in decisions.plan.servers}
        for name, view in servers.items():
            if name.backend not in backends or view.responses is None:
                continue
            if view.traffic in (Traffic.DOWN, Traffic.MAINTENANCE):
                continue
            server = planned.get(name)
            key = server.key if server else None
            if key and any(each.cause is not Cause.EJECTED for each in decisions.causes.get(key, ())):
                continue
            total, record = self._rates.total(name), self._records.get(name)
            deploys = _started_deploys(server, decisions) if server else frozenset()
            if record is None or not record.describes(key, deploys, total):
                record = _Record(view, total, key, deploys)
            record.latest = (total - record.total).attempts
            record.view, record.total, record.waiting = view, total, self._rates.waiting(name)
            record.is_warm |= record.has_succeeded
            yield name, record

    def _end_ejections(
        self, records: Mapping[ServerName, _Record], decisions: PolicySnapshot, now: float
    ) -> Iterator[EjectionEvent]:
        ejections = {name: record.ejection for name, record in records.items() if record.ejection}
        if not ejections:
            return
        serving = [name for name, record in records.items() if record.is_serving]
        peers = sum((self._rates.recent(name, now, PEER_WINDOW).attempts for name in serving), NO_ATTEMPTS)
        waiting = sum(records[name].waiting for name in serving)
        limits = _Limits(records, decisions)
        for name, ejection in ejections.items():
            record = records[name]
            if limits.needs_back(ejection):
                change = Change.NEEDED
            elif _is_shared(ejection, peers):
                change, record.spared_until = Change.SHARED, now + SPARE_TIME
            elif ejection.adds_capacity and waiting > PILE_UP_FACTOR * max(record.usual_waiting, MIN_WAITING):
                change, record.spared_until = Change.OVERLOAD, now + SPARE_TIME
            elif ejection.change is Change.HANGS and record.has_succeeded:
                record.longest_silence = _hang_time(record, ejection.since) + now - ejection.since
                change, record.spared_until = Change.RESPONDS, now + SPARE_TIME
            elif now >= ejection.since + ejection.duration:
                change, record.probation_until = Change.RETRY, now + PROBATION_TIME
            else:
                continue
            record.ejection = None
            yield EjectionEvent(name, change)


def _is_shared(ejection: Ejection, peers: Attempts) -> bool:
    """Return whether the `peers` have become worse since `ejection`, and are no better than its server."""
    return is_clearly_worse(peers, ejection.peers) and not is_clearly_worse(ejection.own, peers)


def _update_tallies(serving: Sequence[_Record], now: float) -> None:
    of_all = sum((record.latest for record in serving), NO_ATTEMPTS)
    for record in serving:
        own = record.latest
        if record.failures or own.failed:
            tally = (record.failures or _Tally(now)).plus(own, of_all - own)
            stands_out = tally.own.failure_rate >= tally.peers.failure_rate + MIN_EXCESS
            is_full = tally.own.failed >= TALLY_FAILURES and now >= tally.since + TALLY_TIME
            record.failures = tally if stands_out and not is_full else None
        if record.waiting and not record.has_succeeded:
            record.silence = (record.silence or _Tally(now)).plus(own, of_all - own)
        else:
            record.silence = None


def _begin_ejections(
    records: Mapping[ServerName, _Record], decisions: PolicySnapshot, now: float
) -> Iterator[EjectionEvent]:
    serving = {name: record for name, record in records.items() if record.is_serving}
    loads = [record.waiting / max(record.view.weight, 1) for record in serving.values()]
    waiting_per_weight = median_low(loads or [0.0])
    candidates = []
    for name, record in serving.items():
        if record.key and (ejection := _judge(record, waiting_per_weight, now)):
            candidates.append((name, record.key, ejection))
    if not candidates:
        return
    limits, waiting = _Limits(records, decisions), sum(record.waiting for record in serving.values())
    for name, (member, _, _), ejection in sorted(candidates, key=lambda each: -each[2].own.failure_rate):
        if not limits.allows(member, ejection):
            continue
        record = serving[name]
        record.retries, record.usual_waiting = _retries(record, now), waiting
        record.ejection, record.failures, record.silence = ejection, None, None
        yield EjectionEvent(name, ejection.change, ejection)


def _started_deploys(server: Server, decisions: PolicySnapshot) -> frozenset[str]:
    """Return the IDs of the deploys of `server` that have their turn, or have failed."""
    member = decisions.members.get(server.member)
    holds = member.holds_of(server) if member else ()
    return frozenset(hold.id for hold in holds if hold.kind is Kind.DEPLOY and not hold.is_waiting)


def _judge(record: _Record, waiting_per_weight: float, now: float) -> Ejection | None:
    """Return the ejection that the server deserves. `waiting_per_weight` is the backend's median."""
    retries = _retries(record, now)
    has_pile_up = record.waiting > PILE_UP_FACTOR * waiting_per_weight * record.view.weight
    if record.silence and has_pile_up and now >= record.silence.since + _hang_time(record, now):
        change, tally = Change.HANGS, record.silence
        own = tally.own + Attempts(record.waiting, record.waiting)
    elif record.failures and record.latest.failed:
        change, tally = Change.FAILS, record.failures
        own = tally.own + Attempts(record.waiting)  # see `ErrorRates.waiting`
    else:
        return None
    if now < record.spared_until and not own.mostly_fail:
        return None
    if not retries and now < tally.since + MIN_FAILING_TIME:
        return None
    if tally.peers.total - tally.peers.failed < CONFIDENCE.min_failed:
        return None  # nothing shows that the peers would do better
    if not is_clearly_worse(own, tally.peers, confidence=DEFAULT_CONFIDENCE if retries else CONFIDENCE):
        return None
    return Ejection(change, own, tally.peers, now, BACKOFF.delay(retries + 1))


def _hang_time(record: _Record, now: float) -> float:
    if now < record.spared_until:
        return max(HANG_TIME, 2 * record.longest_silence)
    if _retries(record, now):
        return PROBATION_HANG_TIME
    return HANG_TIME if record.is_warm else COLD_HANG_TIME


def _retries(record: _Record, now: float) -> int:
    """Return how many retries in a row would have failed if the server were ejected now."""
    return record.retries + 1 if now < record.probation_until else 0
