"""Tests for splitting a large push/pull into chunks."""

from random import Random

import pytest

from gossip.serf.anti_entropy import read_state
from gossip.serf.chunked_merge import (
    ENTRIES,
    ROWS,
    SMALL_ROWS,
    SMALL_STATE,
    PushPullChunk,
    is_small,
    split_into_chunks,
)
from gossip.serf.lamport import MAX_JOIN_TIME, MAX_TIME_AHEAD
from gossip.wire.messages import MemberState, PushPull
from gossip.wire.serf_codec import encode_serf
from gossip.wire.serf_messages import PastEvent, PastEvents, SerfPushPull
from tests.unit.serf.harness import Rig, state
from tests.unit.swim.harness import row

JOINING = pytest.mark.parametrize("joining", [False, True], ids=["met", "joining"])


def random_state(seed: int, *, joining: bool) -> PushPull:
    """Return a random state of about a thousand members, some of which have left, are leaving or failed."""
    rng = Random(seed)
    names = [f"n{number}" for number in range(1, 2 * ROWS + 10)]
    rows = [row(name, rng.choice((1, 2)), rng.choice(list(MemberState))) for name in names]
    gone = [f"gone-{number}" for number in range(2 * ENTRIES)]
    times = {name: rng.randrange(50) for name in (*names, *gone) if rng.random() < 0.9}
    left = [name for name in (*names, *gone) if rng.random() < 0.3]
    events = [
        PastEvents(time, tuple(PastEvent(f"{time}-{number}") for number in range(rng.choice((1, 9, 200)))))
        for time in range(1, 40)
    ]
    return PushPull(joining, tuple(rows), encode_serf(state(60, times, left, 45, events, 7)))


def split(rig: Rig, remote: PushPull, *, joining: bool = False) -> list[PushPull]:
    return list(split_into_chunks(remote, read_state(remote.user_state), rig.node.clocks, joining=joining))


def known_after(rig: Rig, *remotes: PushPull, joining: bool) -> object:
    """Return what a node knows after merging `remotes`."""
    for remote in remotes:
        rig.node.merge_remote_state(remote, initiated=joining, now=rig.now)
    members = {m.name: (m.status, m.status_ltime, m.is_hearsay, m.alive) for m in rig.node.members()}
    intents = {name: heard.intent for name, heard in rig.node._roster.recent_intents._by_name.items()}
    return members, intents, rig.node.clocks, rig.events(), list(rig.node._events.recent)


@JOINING
@pytest.mark.parametrize("seed", range(2))
def test_merging_in_chunks_gives_the_same_result_as_merging_at_once(seed, joining):
    remote = random_state(seed, joining=joining)
    whole, parts = Rig(members=["n1", "n2"]), Rig(members=["n1", "n2"])
    expected = known_after(whole, remote, joining=joining)
    assert known_after(parts, *split(parts, remote, joining=joining), joining=joining) == expected


def test_events_that_exactly_fill_a_chunk_do_not_produce_an_empty_chunk():
    events = [PastEvents(time, (PastEvent("e"),) * (ENTRIES // 2)) for time in (1, 2)]
    remote = PushPull(False, (), encode_serf(state(0, event_ltime=3, events=events)))
    assert [len(chunk.serf.events) for chunk in split(Rig(), remote)] == [0, 2]


def test_chunk_size_is_bounded():
    for chunk in split(Rig(), random_state(1, joining=False)):
        part = chunk.serf if isinstance(chunk, PushPullChunk) else state()
        assert len(chunk.nodes) <= max(ROWS, ENTRIES)
        assert len(part.status_ltimes) + len(part.left_members) <= 2 * ENTRIES
        assert sum(len(past.events) for past in part.events) < 2 * ENTRIES


@pytest.mark.parametrize(
    ("rows", "size", "small"), [(SMALL_ROWS, 0, 1), (SMALL_ROWS + 1, 0, 0), (0, SMALL_STATE + 1, 0)]
)
def test_only_large_states_are_split(rows, size, small):
    assert is_small(PushPull(False, (row("n1"),) * rows, bytes(size))) is bool(small)


def test_push_pull_without_serf_state_is_also_split():
    remote = PushPull(False, (row("n1"),) * (ROWS + 1), b"")
    assert [len(chunk.nodes) for chunk in split(Rig(), remote)] == [ROWS, 1]


@JOINING
def test_all_chunks_together_advance_the_clocks_no_more_than_one_message(joining):
    """Each entry is a step ahead of the previous one. Peers must still accept this node's next message."""
    steps = range(1, 4 * ENTRIES)
    far = MAX_TIME_AHEAD // 2
    times = {f"x{number}": number * far for number in steps}
    events = [PastEvents(number * far, (PastEvent("e"),)) for number in steps]
    remote_time = MAX_JOIN_TIME + 2  # too high to be adopted, so it does not raise the limit for entries
    remote = PushPull(
        joining,
        (),
        encode_serf(SerfPushPull(remote_time, times, ("x1", "x99"), remote_time, tuple(events), 0)),
    )
    rig = Rig()
    before = rig.node.clocks
    known_after(rig, *split(rig, remote, joining=joining), joining=joining)
    assert all(after - then <= MAX_TIME_AHEAD for after, then in zip(rig.node.clocks, before, strict=True))


@JOINING
@pytest.mark.parametrize("clock", [0, 3 * MAX_TIME_AHEAD])
def test_chunks_accept_the_same_times_as_the_whole_message(clock, joining):
    times = [5, MAX_TIME_AHEAD - 5, MAX_TIME_AHEAD + 50, 2 * MAX_TIME_AHEAD]
    statuses = {f"{kind}-{time}": time for kind in ("left", "alive") for time in times}
    events = [PastEvents(time, (PastEvent(str(time)),) * ENTRIES) for time in times]
    left = [f"left-{time}" for time in times]
    remote = PushPull(joining, (), encode_serf(state(clock, statuses, left, clock, events)))
    whole, parts = Rig(), Rig()
    expected = known_after(whole, remote, joining=joining)
    assert known_after(parts, *split(parts, remote, joining=joining), joining=joining) == expected
