"""Connection limits, and which connection is evicted when a limit is reached."""

import pytest

from gossip.errors import RemoteProtocolError
from gossip.serving.connection_limits import ConnectionLimits, source_of


def make_limits(most=4, per_source=3, most_bytes=100, bytes_per_source=80):
    return ConnectionLimits(most, per_source, most_bytes=most_bytes, most_bytes_per_source=bytes_per_source)


def test_ipv6_sources_are_grouped_by_64_bit_prefix():
    assert source_of("10.0.0.1") == "10.0.0.1"
    assert source_of("2001:db8::1") == source_of("2001:db8:0:0:5::1") != source_of("2001:db8:0:1::1")


def test_longest_idle_connection_is_evicted():
    all_places = make_limits()
    first, second, third = (all_places.take("a", float(number)) for number in range(3))
    first.since = 9.0
    fourth = all_places.take("a", 10.0)
    assert [place.is_open for place in (first, second, third, fourth)] == [True, False, True, True]
    assert (len(all_places), all_places.evicted) == (3, 1)


def test_priority_outranks_idle_time():
    all_places = make_limits()
    first, second, _third = (all_places.take("a", float(number)) for number in range(3))
    first.standing = 1
    all_places.take("a", 10.0)
    assert (first.is_open, second.is_open) == (True, False)


def test_busy_connection_is_kept_and_the_new_one_is_rejected():
    all_places = make_limits(per_source=1)
    all_places.take("a", 0.0).since = None
    assert all_places.take("a", 1.0) is None
    assert (all_places.refused, all_places.evicted) == (1, 0)


def test_tie_is_broken_by_the_longest_idle_source():
    all_places = make_limits(most=2)
    older, newer = all_places.take("b", 0.0), all_places.take("a", 1.0)
    assert all_places.take("c", 2.0)
    assert (older.is_open, newer.is_open) == (False, True)


def test_slot_and_its_bytes_are_released_exactly_once():
    all_places = make_limits()
    place = all_places.take("a", 0.0)
    all_places.hold(place, 50)
    for _ in range(2):
        all_places.give_back(place)
        all_places.hold(place, -50)  # what ends late lets go of what it held
    assert (len(all_places), all_places.held) == (0, 0)


@pytest.mark.parametrize(("size", "is_refused"), [(80, False), (81, True)])
def test_bytes_per_source_are_limited(size, is_refused):
    all_places = make_limits()
    place = all_places.take("a", 0.0)
    if is_refused:
        with pytest.raises(RemoteProtocolError, match="81 bytes in unfinished connections of one peer"):
            all_places.hold(place, size)
    else:
        all_places.hold(place, size)


def test_largest_connection_is_evicted_at_the_byte_limit():
    all_places = make_limits()
    hog, modest = all_places.take("a", 0.0), all_places.take("b", 0.0)
    all_places.hold(hog, 80)
    all_places.hold(modest, 21)
    assert (hog.is_open, all_places.held) == (False, 21)


def test_largest_connection_cannot_grow_at_the_byte_limit():
    all_places = make_limits(most_bytes=70)
    hog, modest = all_places.take("a", 0.0), all_places.take("b", 0.0)
    all_places.hold(modest, 30)
    all_places.hold(hog, 40)
    with pytest.raises(RemoteProtocolError, match="71 bytes in unfinished connections"):
        all_places.hold(hog, 1)
