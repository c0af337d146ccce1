"""Tests for the ring buffer that de-duplicates user events and queries."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.errors import RemoteProtocolError
from gossip.serf.dedup import RecentTimes


def test_item_is_new_only_once():
    seen: RecentTimes[str] = RecentTimes(512, 64, 0)
    assert seen.add_if_new(7, "a", 8)
    assert not seen.add_if_new(7, "a", 8)
    assert seen.add_if_new(7, "b", 8)
    assert seen.add_if_new(8, "a", 9)


def test_item_before_the_minimum_time_is_not_new():
    seen: RecentTimes[str] = RecentTimes(512, 64, 0)
    seen.minimum = 10
    assert not seen.add_if_new(9, "a", 11)
    assert seen.add_if_new(10, "a", 11)


def test_ring_covers_exactly_512_lamport_times():
    seen: RecentTimes[str] = RecentTimes(512, 64, 0)
    assert seen.add_if_new(488, "a", 1000)
    assert not seen.add_if_new(487, "a", 1000)


def test_nothing_is_too_old_until_the_clock_exceeds_the_ring_size():
    seen: RecentTimes[str] = RecentTimes(512, 64, 0)
    assert seen.add_if_new(0, "a", 512)
    assert not seen.add_if_new(0, "b", 513)


def test_later_time_reuses_the_slot_of_the_time_512_earlier():
    seen: RecentTimes[str] = RecentTimes(512, 64, 0)
    seen.add_if_new(3, "a", 4)
    assert seen.add_if_new(515, "a", 515)
    assert list(seen) == [(515, ["a"])]


def test_one_time_can_fill_the_capacity_and_further_items_are_rejected():
    seen: RecentTimes[int] = RecentTimes(512, 300, 0)
    assert all(seen.add_if_new(7, item, 8) for item in range(300))
    for time in (7, 6):
        with pytest.raises(
            RemoteProtocolError,
            match=rf"^message of lamport time {time} dropped: the buffer is full \(300 messages from",
        ):
            seen.add_if_new(time, 300, 8)
    assert not seen.add_if_new(7, 299, 8)
    assert [(time, len(items)) for time, items in seen] == [(7, 300)]


def test_oldest_time_is_evicted_at_capacity_and_still_counts_as_seen():
    seen: RecentTimes[str] = RecentTimes(512, 3, 0)
    for time, item in ((5, "a"), (5, "b"), (6, "a")):
        assert seen.add_if_new(time, item, 7)
    assert seen.add_if_new(7, "a", 8)
    assert list(seen) == [(6, ["a"]), (7, ["a"])]
    assert len(seen) == 2
    assert not seen.add_if_new(5, "a", 8)
    assert not seen.add_if_new(5, "c", 8)
    assert seen.add_if_new(6, "b", 8)


def test_overwritten_slot_frees_its_capacity():
    seen: RecentTimes[str] = RecentTimes(4, 2, 0)
    seen.add_if_new(3, "a", 4)
    seen.add_if_new(3, "b", 4)
    assert seen.add_if_new(7, "a", 8)
    assert seen.add_if_new(7, "b", 8)
    assert len(seen) == 2


def test_times_are_listed_in_the_order_of_their_slots():
    seen: RecentTimes[str] = RecentTimes(4, 64, 0)
    for time in (6, 3, 5):
        seen.add_if_new(time, "a", 6)
    assert [time for time, _ in seen] == [5, 6, 3]


def test_oldest_times_are_evicted_at_the_byte_capacity():
    seen: RecentTimes[str] = RecentTimes(512, 64, 100)
    for time in (5, 6, 7):
        assert seen.add_if_new(time, "a", 8, 30)
    assert seen.add_if_new(7, "b", 8, 10)
    assert seen.size_bytes == 100
    assert seen.add_if_new(8, "c", 9, 31)
    assert list(seen) == [(7, ["a", "b"]), (8, ["c"])]
    assert seen.size_bytes == 71
    assert not seen.add_if_new(6, "a", 9, 30)


def test_item_larger_than_the_byte_capacity_is_rejected():
    seen: RecentTimes[str] = RecentTimes(512, 64, 100)
    assert seen.add_if_new(5, "a", 8, 100)
    with pytest.raises(
        RemoteProtocolError, match=r"^message of lamport time 7 dropped: the buffer is full \(0 "
    ):
        seen.add_if_new(7, "b", 8, 101)
    assert list(seen) == [(5, ["a"])]


def test_rejected_item_evicts_nothing():
    seen: RecentTimes[str] = RecentTimes(4, 2, 10)
    assert seen.add_if_new(3, "a", 4, 1)
    assert seen.add_if_new(6, "b", 7, 1)
    with pytest.raises(RemoteProtocolError):
        seen.add_if_new(7, "c", 8, 11)
    assert list(seen) == [(6, ["b"]), (3, ["a"])]
    assert seen.minimum == 0


@given(st.lists(st.tuples(st.integers(0, 40), st.sampled_from("abcdefgh"), st.integers(0, 30))))
def test_no_item_is_new_twice_and_the_ring_stays_bounded(arrivals):
    seen: RecentTimes[str] = RecentTimes(8, 12, 60)
    clock, news = 1, []
    for time, item, size in arrivals:
        clock = max(clock, time + 1)
        with suppress(RemoteProtocolError):
            if seen.add_if_new(time, item, clock, size):
                news.append((time, item))
        assert sum(1 for _ in seen) <= 8
        assert sum(len(items) for _, items in seen) == len(seen) <= 12
        assert 0 <= seen.size_bytes <= 60
    assert len(set(news)) == len(news)
