"""Decides whether a server is clearly worse than its peers.

A server's first failed attempt starts a *tally* of its attempts and of its peers' attempts. The tally is
dropped as soon as the server is about as good as its peers. Unlike a time window, a tally is not diluted by
the good time before the fault, and it grows as long as a site with little traffic needs.
`gossip.drain.comparison` judges the tally.

An application that hangs fails no attempt until a timeout expires. A second tally therefore runs while a
server has requests and serves none. If they pile up only on that server, they count as failed.
"""

from gossip.drain.comparison import DEFAULT_CONFIDENCE, Attempts, Confidence, is_clearly_worse
from lb.policy.traffic.backlogs import piled_up
from lb.policy.traffic.roster import Backend
from lb.policy.traffic.states import Change, Evidence, ServerRecord, State, Tally

CONFIDENCE = Confidence(1e-8, 5)
"""For the first ejection. Every server is judged five times a second, all day."""
MIN_EXCESS = 0.05
"""A tally is dropped unless the server's failure rate exceeds that of its peers by this much."""
MIN_FAILING_TIME = 0.5
"""Seconds for which the failures must go on. A worker that crashes fails its requests all at once."""
SILENCE_TIME, PROBATION_SILENCE_TIME = 5.0, 1.0
"""Seconds without a good response after which the waiting requests may count as failed."""
WARM_UP_TIME = 20.0
"""Seconds of traffic that a new server may need before it serves well."""


def update_tallies(record: ServerRecord, backend: Backend, now: float) -> None:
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
        stands_out = tally.own.failure_rate >= tally.peers.failure_rate + MIN_EXCESS
        history.failures = tally if stands_out else None
    if history.failures and not record.has_served:
        history.only_failures = (history.only_failures or Tally(now)).plus(own, peers)
    else:
        history.only_failures = None
    if record.waiting and not record.has_served:
        history.silence = (history.silence or Tally(now)).plus(own, peers)
    else:
        history.silence = None


def find_evidence(backend: Backend, now: float) -> dict[ServerRecord, Evidence]:
    """Return the serving servers that are clearly worse than their peers."""
    found = {}
    silent = piled_up(backend, [record for record in backend.troubled if _is_silent(record, now)])
    for record in backend.troubled:
        history = record.history
        if history.silence and record in silent:
            change, tally, waiting = (
                Change.SERVES_NOTHING,
                history.silence,
                Attempts(record.waiting, record.waiting),
            )
        elif history.failures:
            change, tally, waiting = Change.FAILS, history.failures, Attempts(record.waiting)
        else:
            continue
        evidence = Evidence(change, tally.since, tally.own + waiting, tally.peers)
        if record.is_serving and _is_convincing(evidence, record.state, now):
            found[record] = evidence
    return found


def _is_convincing(evidence: Evidence, state: State, now: float) -> bool:
    if evidence.peers.total - evidence.peers.failed < CONFIDENCE.min_failed:
        return False  # nothing shows that the peers would do better
    if state is State.PROBATION:
        return is_clearly_worse(evidence.own, evidence.peers, confidence=DEFAULT_CONFIDENCE)
    if now < evidence.since + MIN_FAILING_TIME:
        return False
    return is_clearly_worse(evidence.own, evidence.peers, confidence=CONFIDENCE)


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
