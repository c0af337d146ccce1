"""Which samples the history keeps, and which changes it finds in them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from gossip.system.wall_clock import WallClock
from lb.policy.view import Responses
from lb.status.model import Measure
from lb.status.traffic_history import Reading, Sample, TrafficHistory, last_changes, sample_row

IDLE = Reading(Responses())


def recorded(times, reading=IDLE) -> TrafficHistory:
    history = TrafficHistory()
    for now in times:
        history.record({"web": reading}, now)
    return history


def samples_of(totals) -> list[Sample]:
    """Return the two samples of the start, and one sample of 10 s for each number of responses."""
    return [Sample(10 * n, 10 * n + 10, Responses(total), 1) for n, total in enumerate([0, 0, *totals])]


@pytest.mark.parametrize(("now", "starts"), [(14.9, [0]), (15, [0, 10]), (909, [0, 10]), (910, [10])])
def test_sample_is_shown_from_its_fifth_second_until_15_minutes_after_its_end(now, starts):
    assert [each.start for each in recorded([0, 10]).samples("web", IDLE, now)] == starts


def test_history_has_at_most_90_samples():
    assert len(recorded(range(100)).samples("web", IDLE, 99)) == 90


def test_backend_whose_counts_start_again_has_no_negative_sample():
    [sample] = recorded([0], Reading(Responses(100))).samples("web", Reading(Responses(7)), 10)
    assert sample.responses.total == 7


def test_row_of_a_sample_has_its_duration():
    assert sample_row(Sample(20, 30, Responses(), 1), WallClock(30, 30)).duration == 10_000


@pytest.mark.parametrize(
    ("totals", "rates"),
    [
        pytest.param([20, 30, 40], [(2, 4)], id="twice as many, and 20 more"),
        pytest.param([100, 150, 199], [], id="less than twice as many"),
        pytest.param([15, 20, 34], [], id="19 more"),
        pytest.param([0, 0, 0, 0, 7, 7, 7], [(0, 0.7)], id="21 more in 30 s"),
        pytest.param([0, 10, 10, 10, 10], [], id="10 more in the short period before"),
        pytest.param([0, 0, 0, 0, 10], [], id="10 more in the short period after"),
        pytest.param([1000] * 8 + [400] * 8 + [100] * 8, [(40, 10)], id="the later of two falls"),
        pytest.param([0, 0, 0, 0, 1000, 1000, 100, 100, 100, 100], [(70, 10)], id="the end of a burst"),
    ],
)
def test_last_marked_change_of_the_traffic(totals, rates):
    assert [(each.before, each.after) for each in last_changes(samples_of(totals))] == rates


def traffic_changes(totals, without_servers):
    samples = samples_of(totals)
    for position in without_servers:
        samples[2 + position] = replace(samples[2 + position], servers=0)
    return [(each.before, each.after) for each in last_changes(samples) if each.measure is Measure.TRAFFIC]


@given(start=st.integers(50, 59), seconds=st.integers(1, 20))
def test_steady_requests_that_wait_through_an_outage_are_no_change_of_the_traffic(start, seconds):
    outage, totals = range(start, start + seconds), [0] * 14
    for second in range(140):
        totals[(outage.stop if second in outage else second) // 10] += 100
    assert traffic_changes(totals, [second // 10 for second in outage if second % 10 == 9]) == []


def test_rise_of_the_traffic_that_causes_an_outage_is_a_change():
    assert traffic_changes([100] * 5 + [900] * 5, without_servers=[6, 7]) == [(10, 90)]


def test_newest_change_comes_first():
    samples = samples_of([100] * 8 + [0] * 4)
    samples[2] = replace(samples[2], servers=2)
    assert [each.measure for each in last_changes(samples)] == [Measure.TRAFFIC, Measure.SERVERS]


@given(
    st.lists(st.sampled_from([Responses(), Responses(100), Responses(100, 50), Responses(900)]), max_size=20)
)
def test_stored_comparisons_find_the_same_changes_and_leave_only_the_newest_samples(increases):
    history, total = recorded([0]), Responses()
    for number, increase in enumerate(increases, 1):
        total += increase
        history.record({"web": Reading(total)}, 10 * number)
    samples = history.samples("web", Reading(total), 10 * len(increases))
    assert last_changes(samples) == last_changes([replace(each, changes=None) for each in samples])
    assert None not in [each.changes for each in samples[3:-3]]
