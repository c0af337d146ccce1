"""Splits a large push/pull into chunks, so that the driver can run other tasks while it merges them.

Each chunk is a valid push/pull. Merging the chunks in order has the same result as merging the original. The
order is: SWIM's member list, the Lamport clocks, the members that have left or are leaving, the status times,
and the user events.
"""

from collections.abc import Iterable, Iterator
from itertools import islice

from msgspec.structs import replace

from gossip.serf.lamport import LAST_TIME, MAX_JOIN_TIME, MAX_TIME_AHEAD
from gossip.wire.messages import MemberState, NodeState, PushPull
from gossip.wire.serf_messages import PastEvents, SerfPushPull

ROWS = 64
"""Members per chunk. Merging and logging this many takes five milliseconds if all of them are new."""
SMALL_ROWS = 128
"""Most members that are merged without splitting."""
ENTRIES = 512
"""Member names or user events per chunk. Merging this many takes a few milliseconds."""
SMALL_STATE = 8 * 1024
"""Largest Serf state, in bytes, that is merged without splitting. It holds at most 3,000 entries."""

EMPTY_STATE = SerfPushPull(0, {}, (), 0, (), 0)


class PushPullChunk(PushPull, frozen=True, gc=False):
    """A chunk of a push/pull whose Serf state is already decoded into `serf`. `user_state` is empty."""

    serf: SerfPushPull


def is_small(remote: PushPull) -> bool:
    """Return whether `remote` is small enough to merge without splitting."""
    return len(remote.nodes) <= SMALL_ROWS and len(remote.user_state) <= SMALL_STATE


def split_into_chunks(
    remote: PushPull, state: SerfPushPull | None, clocks: tuple[int, int, int], *, joining: bool
) -> Iterator[PushPull]:
    """Split `remote` into chunks, and yield them in the order in which they must be merged.

    Args:
        remote: The push/pull to split.
        state: The decoded `remote.user_state`.
        clocks: The receiver's `SerfNode.clocks` before the merge. Entries that are too far ahead of these
            clocks are omitted. This applies the limit to the whole push/pull rather than to each chunk.
        joining: Whether the receiver is joining the sender's cluster, and so may adopt clocks that are far
            ahead.
    """
    rows = remote.nodes
    for at in range(0, len(rows), ROWS):
        yield PushPull(remote.join, rows[at : at + ROWS], b"")
    if state is None:
        return
    yield _portion(remote, replace(state, status_ltimes={}, left_members=(), events=()))
    member_time, event_time, _ = clocks
    latest = _time_limit(member_time, state.ltime, joining=joining)
    yield from _left_member_chunks(remote, state, latest)
    left, times = frozenset(state.left_members), state.status_ltimes.items()
    statuses = ((name, time) for name, time in times if time <= latest and name not in left)
    while chunk := dict(islice(statuses, ENTRIES)):
        yield _portion(remote, replace(EMPTY_STATE, status_ltimes=chunk))
    latest = _time_limit(event_time, state.event_ltime, joining=joining)
    yield from _event_chunks(remote, (past for past in state.events if past.ltime <= latest))


def _portion(remote: PushPull, serf: SerfPushPull, rows: tuple[NodeState, ...] = ()) -> PushPullChunk:
    return PushPullChunk(remote.join, rows, b"", serf)


def _time_limit(known: int, remote_time: int, *, joining: bool) -> int:
    """Return the highest Lamport time to accept.

    This is the rule that `AntiEntropy` uses for a whole push/pull.
    """
    latest = min(known + MAX_TIME_AHEAD, LAST_TIME - 1)
    return max(latest, remote_time - 1) if joining and remote_time - 1 <= MAX_JOIN_TIME else latest


def _left_member_chunks(remote: PushPull, state: SerfPushPull, latest: int) -> Iterator[PushPullChunk]:
    """Yield chunks of the members that have left or are leaving.

    Each chunk includes the SWIM entries of those members that are still alive. The receiver needs them to
    tell leaving members from members that have left.
    """
    left, times = state.left_members, state.status_ltimes
    alive = {row.name: row for row in remote.nodes if row.state < MemberState.DEAD} if left else {}
    for at in range(0, len(left), ENTRIES):
        chunk = tuple(name for name in left[at : at + ENTRIES] if times.get(name, 0) <= latest)
        known = {name: times[name] for name in chunk if name in times}
        rows = tuple(alive[name] for name in chunk if name in alive)
        yield _portion(remote, replace(EMPTY_STATE, status_ltimes=known, left_members=chunk), rows)


def _event_chunks(remote: PushPull, history: Iterable[PastEvents]) -> Iterator[PushPullChunk]:
    chunk: list[PastEvents] = []
    count = 0
    for past in history:
        chunk.append(past)
        count += len(past.events)
        if count >= ENTRIES:
            yield _portion(remote, replace(EMPTY_STATE, events=tuple(chunk)))
            chunk, count = [], 0
    if chunk:
        yield _portion(remote, replace(EMPTY_STATE, events=tuple(chunk)))
