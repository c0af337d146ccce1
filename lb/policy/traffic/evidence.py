"""Decides whether a server is clearly worse than its peers.

A server's first failed attempt starts a *tally* of its attempts and of its peers' attempts. The tally is
dropped as soon as the server is about as good as its peers. Unlike a time window, a tally is not diluted by
the good time before the fault, and it grows as long as a site with little traffic needs.
`gossip.drain.comparison` judges the tally.

An application that hangs fails no attempt until a timeout expires. A second tally therefore runs while a
server has requests and serves none. If they pile up only on that server, they count as failed.
"""

from gossip.drain.comparison import Attempts, is_clearly_worse
from gossip.drain.thresholds import (
    DEFAULT_CONFIDENCE,
    EJECTION_CONFIDENCE,
    MIN_FAILING_TIME,
    MIN_TALLY_EXCESS,
    PROBATION_SILENCE_TIME,
    SILENCE_TIME,
    WARM_UP_TIME,
)
from lb.policy.traffic.backlogs import piled_up
from lb.policy.traffic.roster import BackendRecord
from lb.policy.traffic.states import FaultEvidence, ServerRecord, State, Tally, Trigger


def update_tallies(record: ServerRecord, backend: BackendRecord, now: float) -> None:
    """Add the latest poll to the tallies of a serving server."""
    history, own = record.history, record.latest
    peers = backend.latest - own
    if history.overdue:  # a repaired server is not blamed for these requests again
        expired = min(own.failed, history.overdue)
        own -= Attempts(expired, expired)
        history.overdue = min(history.overdue - expired, record.waiting)
    if history.failures:
        history.served_while_failing += own.total - own.failed
    if history.failures or own.failed:
        tally = (history.failures or Tally(now)).plus(own, peers)
        stands_out = tally.own.failure_rate >= tally.peers.failure_rate + MIN_TALLY_EXCESS
        history.failures = tally if stands_out else None
    if history.failures and not record.has_served:
        history.only_failures = (history.only_failures or Tally(now)).plus(own, peers)
    else:
        history.only_failures = None
    if record.waiting and not record.has_served:
        history.silence = (history.silence or Tally(now)).plus(own, peers)
    else:
        history.silence = None


def find_evidence(backend: BackendRecord, now: float) -> dict[ServerRecord, FaultEvidence]:
    """Return the serving servers that are clearly worse than their peers."""
    found = {}
    silent = piled_up(backend, [record for record in backend.troubled if _is_silent(record, now)])
    for record in backend.troubled:
        history = record.history
        if history.silence and record in silent:
            change, tally = Trigger.SERVES_NOTHING, history.silence
            waiting = Attempts(record.waiting, record.waiting)
        elif history.failures:
            change, tally, waiting = Trigger.FAILS, history.failures, Attempts(record.waiting)
        else:
            continue
        evidence = FaultEvidence(change, tally.since, tally.own + waiting, tally.peers)
        if record.is_serving and _is_convincing(evidence, record.state, now):
            found[record] = evidence
    return found


def _is_convincing(evidence: FaultEvidence, state: State, now: float) -> bool:
    if evidence.peers.total - evidence.peers.failed < EJECTION_CONFIDENCE.min_failed:
        return False  # nothing shows that the peers would do better
    if state is State.PROBATION:
        return is_clearly_worse(evidence.own, evidence.peers, confidence=DEFAULT_CONFIDENCE)
    if now < evidence.since + MIN_FAILING_TIME:
        return False
    return is_clearly_worse(evidence.own, evidence.peers, confidence=EJECTION_CONFIDENCE)


def _is_silent(record: ServerRecord, now: float) -> bool:
    history = record.history
    if history.silence is None or not record.is_serving:
        return False
    if record.state is State.SLOW:
        limit = max(SILENCE_TIME, 2 * history.longest_silence)
    elif record.state is State.PROBATION:
        limit = PROBATION_SILENCE_TIME
    else:
        limit = SILENCE_TIME if history.served else WARM_UP_TIME
    return now >= history.silence.since + limit
