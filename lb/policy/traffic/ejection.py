"""Decides when a failing server is ejected, and when it returns.

**An ejection is an experiment: it lasts only while the backend as a whole does better.** A broken server's
fast errors shed load that its peers may be unable to carry. The server therefore returns as soon as requests
queue on the peers, or the peers fail in its place. The experiment is repeated after `SPARE_BACKOFF`, once the
queues have emptied. An ejection that helps ends after `BACKOFF`, to see whether the server works again.

With `Eject.DEAD`, the default, only a server that serves nothing is ejected. The backend then loses no useful
capacity. Without a server that still works in part, clients that retry can keep the peers overloaded. A cold
server then needs no `Trigger.WARM_UP`, because it stays in rotation as soon as it serves some requests.

`lb.policy.traffic.evidence` finds the failing servers, and `lb.policy.traffic.backlogs` the slow servers.
`Kept` lists the reasons not to eject such a server.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from math import inf
from operator import attrgetter

from gossip.drain.thresholds import (
    EJECTION_CONFIDENCE,
    MAX_PEER_FAILURES,
    MIN_PEER_RESPONSES,
    SILENCE_TIME,
    WARM_UP_TIME,
)
from gossip.system.backoff import Backoff
from lb.policy.snapshot import PolicySnapshot
from lb.policy.traffic.backlogs import find_backlog, is_catching_up
from lb.policy.traffic.evidence import find_evidence, update_tallies
from lb.policy.traffic.inputs import Affinity, Eject
from lb.policy.traffic.report import Kept
from lb.policy.traffic.roster import BackendRecord
from lb.policy.traffic.states import Event, Experiment, FaultEvidence, ServerRecord, State, Trigger
from lb.policy.view import ServerName

BACKOFF = Backoff(10.0, 60.0)
"""Seconds for which a server stays out. Each retry of a broken server fails a few requests."""
SPARE_BACKOFF = Backoff(2.0, 40.0)
"""Seconds until an ejection that has not helped is repeated. The first may have met only a short pause."""
PROBATION_TIME, SLOW_TIME = 60.0, 300.0
"""Seconds that `State.PROBATION` and `State.SLOW` last."""
MAX_DELAY = 0.7
"""Seconds of unusual delay on the peers above which an ejection ends."""
CALM_TIME = 40.0
"""Seconds for which the peers must have had no queues before an ejection that has little to gain."""
IGNORED_PEERS = 0.1
"""This share of the peers may have any delay. In a large backend, some server always pauses."""
MAX_EXTRA_FAILURES = 5
"""An ejection ends when the peers have failed this many requests more than `Experiment.tolerated` allows."""
LOST_SERVERS = 0.25
"""If a backend loses this share of its servers, an ejected server is tried at once. It may have recovered."""
WARM_RESPONSES = 10
"""A server is warm once it has served this many requests at times when it was not failing."""
BACKLOG_REST = 0.25
"""A slow server returns once no more than this share of its backlog is left."""
MIN_WARMING = 0.1
"""A warm-up is repeated if it has lowered the failure rate by this much."""

_SPARED_FOR = {
    Trigger.WARM_UP: Kept.WARMING_UP,
    Trigger.SHARED: Kept.NO_GAIN,
    Trigger.OVERLOAD: Kept.OVERLOAD,
}


class EjectionRound:
    """The decisions about one backend after one poll. `kept` has the failing servers that stay in use."""

    def __init__(self, backend: BackendRecord, decisions: PolicySnapshot, now: float) -> None:
        self.kept: dict[ServerName, Kept] = {}
        self._backend = backend
        self._decisions = decisions
        self._now = now
        self._ejected = {each: each.experiment for each in backend.troubled if each.experiment}
        self._failing: dict[ServerRecord, FaultEvidence] = {}
        self._behind: dict[ServerRecord, FaultEvidence] = {}  # the failing servers that have a backlog

    @property
    def backlogs(self) -> dict[ServerName, int]:
        """The waiting requests of each server that has a backlog, or is ejected for a backlog."""
        ejected = (each for each in self._ejected if each.change is Trigger.FALLS_BEHIND)
        return {each.name: each.waiting for each in (*self._behind, *ejected)}

    def run(self) -> Iterator[Event]:
        """End and begin ejections."""
        for record in self._backend.troubled:
            if record.is_serving:
                update_tallies(record, self._backend, self._now)
            if self._now >= record.until and record.state is not State.EJECTED:
                yield self._expire(record)
        self._behind = {
            each: found for each in self._backend.troubled if (found := find_backlog(each, self._now))
        }
        self._failing = self._behind | find_evidence(self._backend, self._now)
        for record, experiment in list(self._ejected.items()):
            if change := self._reason_to_end(record, experiment):
                yield self._end(record, experiment, change)
        yield from self._begin_ejections()
        if self._ejected or any(each.state is not State.SERVING for each in self._failing):
            for queue in filter(None, (each.queue for each in self._serving)):
                queue.distrust()

    def _begin_ejections(self) -> Iterator[Event]:
        for record, evidence in sorted(self._failing.items(), key=lambda each: -each[1].own.failure_rate):
            if reason := self._reason_to_keep(record, evidence):
                self.kept[record.name] = reason
            elif _fault_continues(record, evidence):
                yield self._begin(record, evidence)

    def _expire(self, record: ServerRecord) -> Event:
        if record.state is not State.SPARED:
            record.history.ejections = 0
            if record.history.failures is None:
                record.history.setbacks = 0
            return record.apply(Trigger.EXPIRES, self._now)
        if record.change is Trigger.WARM_UP:
            record.history.drop_tallies()
        return record.apply(Trigger.EXPIRES, self._now, PROBATION_TIME)

    def _reason_to_keep(self, record: ServerRecord, evidence: FaultEvidence) -> Kept | None:
        if reason := self._reason_in_rules(record, evidence):
            return reason
        if record.state is State.SPARED:
            return _SPARED_FOR[record.change]
        if self._is_needed(evidence):
            return Kept.NEEDED
        if _count_hosts([record, *self._ejected]) > self._max_hosts:
            return Kept.LIMIT
        return None if self._peers_have_room(evidence) else Kept.OVERLOAD

    def _reason_in_rules(self, record: ServerRecord, evidence: FaultEvidence) -> Kept | None:
        """Return why the backend's configuration does not allow an ejection for `evidence`."""
        rules = self._backend.rules
        if record.planned is None or rules.eject is Eject.NEVER:
            return Kept.OFF
        if rules.affinity is not Affinity.NONE and not self._serves_nothing(record, evidence):
            return Kept.AFFINITY
        return self._reason_by_default(record, evidence) if rules.eject is Eject.DEAD else None

    def _reason_by_default(self, record: ServerRecord, evidence: FaultEvidence) -> Kept | None:
        """Return why `Eject.DEAD` does not allow an ejection that `Eject.FAILING` would allow."""
        if self._backend.rules.affinity is Affinity.HASH:
            return Kept.AFFINITY  # one client's errors could move the clients of all servers
        if not self._serves_nothing(record, evidence):
            return Kept.CONFIRMING if _has_stopped_serving(record) else Kept.PARTIAL
        return Kept.NO_EVIDENCE if evidence.peers.failure_rate > MAX_PEER_FAILURES else None

    def _is_needed(self, evidence: FaultEvidence) -> bool:
        """Return whether too little of the backend would remain after another ejection."""
        if len(self._serving) - 1 < max(len(self._ejected) + 1, self._decisions.min_servers):
            return True
        # In an overloaded backend, small canaries may be the only servers without a backlog.
        return evidence.change is Trigger.FALLS_BEHIND and self._is_most_weight_behind

    @cached_property
    def _is_most_weight_behind(self) -> bool:
        others = (each for each in self._serving if each not in self._behind)
        return _weight(self._behind) > _weight(others)

    def _peers_have_room(self, evidence: FaultEvidence) -> bool:
        """Return whether the peers have had no queues for long enough to risk an ejection."""
        if self._backend.rules.affinity is Affinity.NONE:
            calm_time = CALM_TIME * (1 - evidence.own.failure_rate)
        else:
            calm_time = CALM_TIME  # sessions that have moved stay on the peers after the ejection
        return self._now > self._worst_of_peers(attrgetter("queued_at")) + calm_time

    def _serves_nothing(self, record: ServerRecord, evidence: FaultEvidence) -> bool:
        """Return whether all clients of the server fail, and not only one that sends many requests."""
        if _is_overloaded(record):
            return False
        if (
            evidence.change is Trigger.SERVES_NOTHING
            or record.history.served == record.history.served_at_ejection
        ):
            return True
        tally = record.history.only_failures
        if tally is None or self._now < tally.since + SILENCE_TIME:
            return False
        return tally.peers.total - tally.peers.failed >= MIN_PEER_RESPONSES * (len(self._serving) - 1)

    def _begin(self, record: ServerRecord, evidence: FaultEvidence) -> Event:
        history = record.history
        history.drop_tallies()
        history.ejections += 1
        history.served_at_ejection = history.served
        event = record.apply(evidence.change, self._now, BACKOFF.delay(history.ejections), evidence)
        record.experiment = Experiment(evidence, self._now, self._available)
        self._ejected[record] = record.experiment
        self._serving.remove(record)
        return event

    def _reason_to_end(self, record: ServerRecord, experiment: Experiment) -> Trigger | None:
        experiment.count(self._backend.latest)
        experiment.most_servers = max(experiment.most_servers, self._available)
        has_lost_servers = self._available <= (1 - LOST_SERVERS) * experiment.most_servers
        was_silent = experiment.evidence.change is Trigger.SERVES_NOTHING
        rules = (
            (self._backend.rules.eject is Eject.NEVER, Trigger.SUPERSEDED),
            (len(self._serving) < self._decisions.min_servers, Trigger.NEEDED),
            (experiment.extra_failures > MAX_EXTRA_FAILURES, Trigger.SHARED),
            (self._peer_delay > MAX_DELAY, Trigger.OVERLOAD),
            (has_lost_servers and self._backend.rules.eject is Eject.DEAD, Trigger.PEERS_LOST),
        )
        for applies, change in rules:
            if applies:
                return change
        if _is_working_off(record, experiment.evidence) and self._now < experiment.began + BACKOFF.maximum:
            return None
        if was_silent and record.has_served:
            return Trigger.RESPONDS
        if self._now < record.until:
            return None
        if self._backend.rules.eject is Eject.FAILING and _may_be_cold(record, experiment.evidence):
            return Trigger.WARM_UP
        return Trigger.RETRY

    def _end(self, record: ServerRecord, experiment: Experiment, change: Trigger) -> Event:
        history, duration = record.history, PROBATION_TIME
        history.overdue = record.waiting
        del self._ejected[record]
        self._serving.append(record)
        if self._now >= experiment.began + BACKOFF.initial:
            history.setbacks = 0  # the peers have carried the load, at least until a burst
        match change:
            case Trigger.SUPERSEDED:
                return record.apply(change, self._now)
            case Trigger.SHARED | Trigger.OVERLOAD:
                history.setbacks += 1
                duration = SPARE_BACKOFF.delay(history.setbacks)
            case Trigger.PEERS_LOST | Trigger.NEEDED:
                history.ejections -= 1  # a peer that keeps crashing must not lengthen the backoff
            case Trigger.RESPONDS:
                history.longest_silence, duration = self._now - experiment.evidence.since, SLOW_TIME
            case Trigger.WARM_UP:
                history.cold_rate, duration = experiment.evidence.own.failure_rate, WARM_UP_TIME
        return record.apply(change, self._now, duration)

    @cached_property
    def _serving(self) -> list[ServerRecord]:
        return self._backend.serving()

    @property
    def _available(self) -> int:
        """The number of servers that would serve without any ejection."""
        return len(self._serving) + len(self._ejected)

    @cached_property
    def _max_hosts(self) -> int:
        return self._decisions.config.unavailable_limit(
            self._backend.name, _count_hosts(self._backend.records)
        )

    @cached_property
    def _peer_delay(self) -> float:
        """The longest unusual delay on the working servers, in seconds."""
        return self._worst_of_peers(attrgetter("excess_delay"))

    def _worst_of_peers(self, measure: Callable[[ServerRecord], float]) -> float:
        """Return the highest `measure` among the peers, apart from `IGNORED_PEERS`.

        A failing server's requests may wait because of its fault, so it counts only if all peers are failing.
        """
        working = [each for each in self._serving if each not in self._failing]
        values = sorted(map(measure, working or self._serving), reverse=True)
        return values[int(IGNORED_PEERS * len(values))] if values else -inf


def _is_overloaded(record: ServerRecord) -> bool:
    """Return whether the server's own clients have overloaded it. They would overload the next server too."""
    return record.queue is not None and record.queue.served_excess > SILENCE_TIME


def _has_stopped_serving(record: ServerRecord) -> bool:
    """Return whether the server fails attempt after attempt, so that it may soon count as serving nothing."""
    tally = record.history.only_failures
    return (
        tally is not None
        and tally.own.failed >= EJECTION_CONFIDENCE.min_failed
        and not _is_overloaded(record)
    )


def _fault_continues(record: ServerRecord, evidence: FaultEvidence) -> bool:
    """Return whether the latest poll has added to the `evidence`."""
    if evidence.change is Trigger.FALLS_BEHIND:
        return not is_catching_up(record)
    return record.latest.failed > 0 or evidence.change is Trigger.SERVES_NOTHING


def _is_working_off(record: ServerRecord, evidence: FaultEvidence) -> bool:
    """Return whether an ejected server responds, but new requests would still queue behind its backlog."""
    if evidence.change is Trigger.FAILS or record.history.served == record.history.served_at_ejection:
        return False
    return record.waiting > BACKLOG_REST * evidence.own.failed


def _weight(records: Iterable[ServerRecord]) -> int:
    return sum(each.view.weight for each in records)


def _count_hosts(records: list[ServerRecord]) -> int:
    return len({each.planned.member for each in records if each.planned})


def _may_be_cold(record: ServerRecord, evidence: FaultEvidence) -> bool:
    """Return whether a server that has failed from its start may only need requests, as to fill a cache."""
    history = record.history
    if history.served - history.served_while_failing >= WARM_RESPONSES:
        return False
    is_untried = history.has_joined and not history.served
    if evidence.change is not Trigger.FAILS or not (is_untried or history.served_while_failing):
        return False
    return evidence.own.failure_rate <= history.cold_rate - MIN_WARMING
