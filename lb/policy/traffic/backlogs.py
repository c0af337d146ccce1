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
from lb.policy.traffic.inputs import Affinity, BackendRules
from lb.policy.traffic.queues import MIN_WAITING
from lb.policy.traffic.roster import Backend
from lb.policy.traffic.states import Change, Evidence, Pile, ServerRecord, State, Tally

PILE_UP_FACTOR = 4
"""A server must have this many times the waiting requests of its peers, as long polls wait on all."""
BACKLOG_TIME, PROBATION_BACKLOG_TIME = 2.5, 1.0
"""Seconds' worth of requests. A very slow server needs many times as long to work them off."""
MIN_LATER_GROWTH = 1.25
"""The factor by which a pile must grow although the server responds."""
EARLY_SIZE = 0.2
"""Up to this share of a backlog, responses may belong to requests from before the server became slow."""
MIN_BACKLOG = 8
"""Fewer requests can pile up by chance."""
MIN_LATENESS = 0.5
"""Seconds of unusual delay at a server's latest response, from which that response counts as late."""
NEW_SERVER_TIME = 30.0
"""Seconds in rotation for which a new process may be slow because it warms up."""
MAX_WARM_UP_WAIT = 25.0
"""Seconds that a new server may need for its waiting requests. Many clients give up after 30 s."""
MIN_WARM_UP = 3.0
"""Seconds after which the responses of a new server show its speed."""


def piled_up(backend: Backend, candidates: Sequence[ServerRecord]) -> set[ServerRecord]:
    """Return those serving `candidates` that have far more waiting requests than most servers."""
    if not candidates:
        return set()
    per_weight = median_low(each.waiting / max(each.view.weight, 1) for each in backend.serving())
    return {each for each in candidates if each.waiting > PILE_UP_FACTOR * per_weight * each.view.weight}


def update_piles(backend: Backend, now: float) -> None:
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


def _grown(pile: Pile, record: ServerRecord, backend: Backend, now: float) -> Pile:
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


def find_backlog(record: ServerRecord, now: float) -> Evidence | None:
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
    return Evidence(Change.FALLS_BEHIND, tally.since, own, tally.peers) if has_working_peers else None


def _may_gather(rules: BackendRules) -> bool:
    return rules.affinity is not Affinity.NONE or rules.has_page_cookie


def _responds_late(record: ServerRecord) -> bool:
    return record.queue is not None and record.queue.served_confirmed_excess >= MIN_LATENESS


def _may_be_warming_up(record: ServerRecord, pile: Pile, now: float) -> bool:
    """Return whether the server is new, and can still respond in time at its speed so far."""
    is_new = record.started_at is not None and now < record.started_at + NEW_SERVER_TIME
    if not is_new or record.state is not State.SERVING:
        return False
    seconds = now - pile.tally.since
    if seconds < MIN_WARM_UP:
        return True
    return record.waiting < MAX_WARM_UP_WAIT * pile.tally.own.total / seconds


def is_catching_up(record: ServerRecord) -> bool:
    """Return whether the server's pile is shrinking, as after a pause."""
    return record.history.pile is not None and record.waiting < record.history.pile.highest
