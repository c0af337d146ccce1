"""The recent response time follows from HAProxy's rounded moving average."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lb.policy.error_rate import ErrorRates
from lb.policy.response_time import estimate, time_between
from lb.policy.view import (
    AttemptCounters,
    Responses,
    ServerName,
    ServerView,
    Traffic,
    WorkerIdentity,
    WorkerView,
)
from tests.support.exchanges.model import Average

A = ServerName("web", "a")


class Server:
    """A server's counters. The thread groups take turns, as `turns` lists them."""

    def __init__(self, turns=(0,)):
        self.rates, self.now, self.pid = ErrorRates(), 0, 1
        self.headers = self.open = 0
        self.average, self.turns = Average(), turns
        self.poll()

    @property
    def group(self):
        return self.turns[self.headers % len(self.turns)]

    def start(self, count):
        self.headers += count
        self.open += count
        for _ in range(count):
            self.average.begin(self.group)

    def end(self, count, milliseconds):
        for _ in range(count):
            self.open -= 1
            self.average.end(milliseconds, self.group)

    def serve(self, per_second, milliseconds, seconds=16):
        for _ in range(seconds):
            for _ in range(per_second):
                self.start(1)
                self.end(1, milliseconds)
            self.poll()

    def poll(self):
        self.now += 1
        counters = {
            "responses": self.headers,
            "attempts": AttemptCounters(self.headers),
            "requests": self.open,
        }
        self.view = ServerView(Traffic.ACTIVE, response_time=self.average.milliseconds / 1000, **counters)
        identity, groups = WorkerIdentity(self.pid, 0), len(set(self.turns))
        self.rates.observe(WorkerView(identity, self.now, {A: self.view}, thread_groups=groups))

    @property
    def time(self):
        return estimate(self.rates.recent(A, self.now), self.view)


@given(st.sampled_from([0, 30, 1000, 3000]), st.integers(1, 100), st.integers(10, 3000))
def test_steady_response_time_is_right_at_any_rate(earlier, per_second, milliseconds):
    server = Server()
    server.serve(earlier, milliseconds, seconds=1)
    server.serve(per_second, milliseconds)
    assert server.time == (pytest.approx(milliseconds / 1000, rel=0.2), False)


@pytest.mark.parametrize("earlier", [50, 508, 1020, 3000])
@pytest.mark.parametrize(("per_second", "before", "after"), [(1, 10, 3000), (2, 3000, 300), (100, 500, 20)])
def test_change_shows_although_the_average_lags(earlier, per_second, before, after):
    server = Server()
    server.serve(earlier, before, seconds=1)
    server.serve(per_second, after)
    assert server.time == (pytest.approx(after / 1000, rel=0.2), False)


@pytest.mark.parametrize("turns", [(0, 1), (0, 1, 1, 1, 1), (0, *[1] * 9), (0, 1, 2, 3)])
def test_thread_groups_hide_the_time_for_a_while_but_never_distort_it(turns):
    server, times = Server(turns), []
    for _ in range(350):
        server.serve(30, 100, seconds=1)
        times.append(server.time)
    assert None not in (times[0], times[-1])
    assert all(each == (pytest.approx(0.1, rel=0.2), False) for each in times if each)


def test_few_quick_responses_after_slow_ones_give_only_a_bound():
    server = Server()
    server.serve(3000, 2000, seconds=1)
    server.serve(1, 5)
    assert server.time.is_upper_bound
    assert 0.005 <= server.time.seconds < 0.15


def test_imprecise_rise_is_shown_instead_of_the_old_average():
    server = Server()
    server.serve(3000, 10, seconds=1)
    server.serve(1, 200)
    assert server.time == (pytest.approx(0.2, abs=0.07), False)


def test_streams_distort_nothing_when_they_begin_or_while_they_are_open():
    server = Server()
    server.serve(3000, 200, seconds=1)
    server.serve(20, 200)
    server.start(500)
    server.serve(20, 400)
    assert server.time.seconds == pytest.approx(0.4, rel=0.05)
    server.end(500, 400)
    server.serve(20, 400, seconds=2)
    assert server.time.seconds == pytest.approx(0.4, rel=0.05)


def test_time_continues_across_a_reload():
    server = Server()
    server.serve(100, 50)
    server.pid, server.headers, server.average = 2, 0, Average()
    server.serve(100, 50, seconds=3)
    assert server.time.seconds == pytest.approx(0.05, rel=0.05)


def test_server_without_finished_responses_has_no_time():
    server = Server()
    server.start(3)
    server.poll()
    assert server.time is None


@pytest.mark.parametrize(("idle", "span"), [(0, 15.9), (20, 15)])
def test_span_covers_the_whole_first_bucket(idle, span):
    server = Server()
    server.serve(10, 50, seconds=30)
    assert server.rates.recent_with_span(A, server.now + 0.9 + idle)[1] == pytest.approx(span)


@pytest.mark.parametrize(
    ("recent", "average", "shown", "is_upper_bound"),
    [
        pytest.param(0.6, 0.55, 0.6, False, id="precise to a fifth"),
        pytest.param(0.4, 0.35, 0.35, False, id="the average agrees"),
        pytest.param(0.4, 0.25, 0.4, False, id="the average is too low"),
        pytest.param(0.4, 2, 0.5, True, id="the average is too high"),
        pytest.param(-0.05, 2, 0.1, True, id="rounding has made the time negative"),
    ],
)
def test_what_is_shown_if_the_recent_time_is_known_to_a_tenth_of_a_second(
    recent, average, shown, is_upper_bound
):
    server = ServerView(Traffic.ACTIVE, responses=500, response_time=average)
    assert estimate(Responses(timed=5, seconds=5 * recent), server) == (
        pytest.approx(shown),
        is_upper_bound,
    )


def test_server_whose_time_is_no_longer_measured_has_no_time():
    assert estimate(Responses(timed=10, seconds=1), ServerView(Traffic.ACTIVE)) is None


def test_first_poll_with_more_responses_than_the_window_gives_the_average():
    before = ServerView(Traffic.ACTIVE, responses=0)
    count, seconds = time_between(before, ServerView(Traffic.ACTIVE, responses=3000, response_time=0.2), 3000)
    assert seconds / count == pytest.approx(0.2, rel=0.01)
