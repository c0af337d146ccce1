"""Finds the servers that still respond, but fall ever further behind their peers.

A slow server fails no attempt until a timeout expires, and its clients may give up long before that. Its
*pile* begins when it has far more waiting requests than most servers. Only the growth of the pile counts,
because a healthy server can keep many long polls or uploads from a time when its peers were away. The pile is
a *backlog* once it has grown by several seconds' worth of the server's requests.

Two healthy servers look the same, and need more evidence:

- A new server may be warming up. It has a backlog only once its clients are about to give up.
- With affinity or a page cookie, long polls or slow uploads can gather on one server. Its pile must keep
  growing while its responses are late. A pile of long polls stops growing when the first of them ends.
"""

from collections.abc import Sequence
from statistics import median_low

from msgspec.structs import replace

from gossip.drain.comparison import Attempts
from gossip.drain.thresholds import (
    BACKLOG_TIME,
    BACKLOG_WARM_UP_TIME,
    EARLY_SIZE,
    MAX_WARM_UP_WAIT,
    MIN_BACKLOG,
    MIN_LATENESS,
    MIN_LATER_GROWTH,
    MIN_WARM_UP,
    PILE_UP_FACTOR,
    PROBATION_BACKLOG_TIME,
)
from lb.policy.traffic.inputs import Affinity, BackendRules
from lb.policy.traffic.queues import MIN_WAITING
from lb.policy.traffic.roster import BackendRecord
from lb.policy.traffic.states import FaultEvidence, Pile, ServerRecord, State, Tally, Trigger


def piled_up(backend: BackendRecord, candidates: Sequence[ServerRecord]) -> set[ServerRecord]:
    """Return those serving `candidates` that have far more waiting requests than most servers."""
    if not candidates:
        return set()
    per_weight = median_low(each.waiting / max(each.view.weight, 1) for each in backend.serving())
    return {each for each in candidates if each.waiting > PILE_UP_FACTOR * per_weight * each.view.weight}


def update_piles(backend: BackendRecord, now: float) -> None:
    """Add the latest poll to the piles of the servers of `backend`."""
    queued = [each for each in backend.records if each.queue or each.history.pile]
    standing_out = piled_up(
        backend, [each for each in queued if each.waiting >= MIN_WAITING and each.is_serving]
    )
    for record in queued:
        pile = record.history.pile
        if record not in standing_out:
            record.history.pile = None
        elif pile is None or record.waiting <= pile.lowest:
            record.history.pile = Pile(Tally(now), record.waiting, record.waiting)
        else:
            record.history.pile = _grown(pile, record, backend, now)


def _grown(pile: Pile, record: ServerRecord, backend: BackendRecord, now: float) -> Pile:
    tally = pile.tally.plus(record.latest, backend.latest - record.latest)
    pile = replace(pile, tally=tally, highest=max(pile.highest, record.waiting))
    if not record.has_served:
        return pile
    if _may_gather(backend.rules) and not _responds_late(record):
        return replace(pile, at_response=None)
    if pile.at_response is not None:
        return pile
    return replace(pile, at_response=record.waiting) if _size(pile, record, now) >= EARLY_SIZE else pile


def _size(pile: Pile, record: ServerRecord, now: float) -> float:
    """Return the growth of `pile`, as a multiple of the growth that makes a backlog."""
    growth = record.waiting - pile.lowest
    seconds_behind = (now - pile.tally.since) * growth / (pile.tally.own.total + growth)
    return seconds_behind / (PROBATION_BACKLOG_TIME if record.state is State.PROBATION else BACKLOG_TIME)


def find_backlog(record: ServerRecord, now: float) -> FaultEvidence | None:
    """Return the evidence of a backlog, in which the requests that have piled up count as failed."""
    pile = record.history.pile
    if pile is None or pile.at_response is None:
        return None  # a silent server may only pause, and has its own rule
    if record.waiting < MIN_LATER_GROWTH * pile.at_response:
        return None  # its responses are late, but it keeps up
    tally, growth = pile.tally, record.waiting - pile.lowest
    if growth < MIN_BACKLOG or _size(pile, record, now) < 1:
        return None
    if _may_be_warming_up(record, pile, now):
        return None
    has_working_peers = tally.peers.total - tally.peers.failed >= MIN_BACKLOG
    own = tally.own + Attempts(growth, growth)
    return FaultEvidence(Trigger.FALLS_BEHIND, tally.since, own, tally.peers) if has_working_peers else None


def _may_gather(rules: BackendRules) -> bool:
    return rules.affinity is not Affinity.NONE or rules.has_page_cookie


def _responds_late(record: ServerRecord) -> bool:
    return record.queue is not None and record.queue.served_confirmed_excess >= MIN_LATENESS


def _may_be_warming_up(record: ServerRecord, pile: Pile, now: float) -> bool:
    """Return whether the server is new, and can still respond in time at its speed so far."""
    is_new = record.started_at is not None and now < record.started_at + BACKLOG_WARM_UP_TIME
    if not is_new or record.state is not State.SERVING:
        return False
    seconds = now - pile.tally.since
    if seconds < MIN_WARM_UP:
        return True
    return record.waiting < MAX_WARM_UP_WAIT * pile.tally.own.total / seconds


def is_catching_up(record: ServerRecord) -> bool:
    """Return whether the server's pile is shrinking, as after a pause."""
    return record.history.pile is not None and record.waiting < record.history.pile.highest
