"""Long polls and slow uploads look like a queue, but quick responses overtake them."""

from math import inf

import pytest
from msgspec.structs import replace

from gossip.drain.comparison import Attempts
from lb.policy.traffic.inputs import Affinity, BackendRules
from lb.policy.traffic.queues import Queue
from lb.policy.view import RESPONSE_TIME_WINDOW, AttemptCounters
from tests.unit.lb.policy.judged_site import POLLS_PER_SECOND, Site
from tests.unit.lb.queries.harness import UP

QUICK = 0.2


class MixedSite(Site):
    """Each server gets five ordinary requests a second, and `slow` has more requests for some servers."""

    def __init__(self, earlier_responses=0, **rules):
        self.slow = {}  # by server: the seconds that each of five more requests a second takes
        self.ordinary = {}  # by server, instead of QUICK; None for no requests
        self._open, self._averages = [], {}
        super().__init__(2)
        self.rules = {"web": BackendRules(**rules)}
        self.run(earlier_responses / POLLS_PER_SECOND)

    def _exchange(self):
        for name, view in self.views.items():
            durations = [self.ordinary.get(name.server, QUICK), self.slow.get(name.server)]
            started = [(name, self.now + each, each) for each in durations if each is not None]
            self._open += started
            responses, average = view.responses, self._averages.get(name, 0)
            for request in [each for each in self._open if each[0] == name and each[1] <= self.now]:
                self._open.remove(request)
                responses += 1
                average += (request[2] - average) / min(responses, RESPONSE_TIME_WINDOW)
            self._averages[name] = average
            self.views[name] = replace(
                view,
                requests=sum(each[0] == name for each in self._open),
                responses=responses,
                response_time=int(1000 * average) / 1000,
                attempts=AttemptCounters(view.attempts.started + len(started)),
            )

    def warnings(self, seconds):
        """Return what the status would warn about at any time within `seconds`."""
        seen = set()
        for _ in range(seconds):
            self.run(1)
            seen |= {*self.judge.report.overloaded, *(each.server for each in self.judge.report.backlogs)}
        return seen

    def slow_down(self, servers, seconds):
        """Let all requests of `servers` queue, so that these servers finish only half of them."""
        seen = set()
        for second in range(seconds):
            self.ordinary |= dict.fromkeys(servers, second + 1)
            seen |= self.warnings(1)
        return seen


each_age = pytest.mark.parametrize("earlier_responses", [20, 1100])


@each_age
def test_long_polls_that_begin_are_no_overload(earlier_responses):
    site = MixedSite(earlier_responses)
    site.slow = {"a": 22, "b": 22}
    assert site.warnings(90) == set()


@each_age
@pytest.mark.parametrize(
    "rules", [{"affinity": Affinity.SESSION}, {"affinity": Affinity.HASH}, {"has_page_cookie": True}], ids=str
)
@pytest.mark.parametrize("seconds", [6, 25], ids=["long polls", "slow uploads"])
def test_slow_requests_that_gather_on_one_server_are_no_backlog(earlier_responses, rules, seconds):
    site = MixedSite(earlier_responses, **rules)
    site.slow = {"a": seconds}
    assert site.warnings(70) == set()


@pytest.mark.parametrize("quick_seconds", range(1, 6))
def test_gathered_long_polls_are_no_backlog_if_quick_requests_are_rare(quick_seconds):
    site = MixedSite(20, affinity=Affinity.SESSION)
    site.slow = {"a": 6}
    site.run(quick_seconds)
    site.ordinary = {"a": None}
    assert site.warnings(30) == set()


def test_one_slow_page_among_gathered_long_polls_is_forgotten_at_the_next_quick_response():
    site = MixedSite(20, affinity=Affinity.SESSION)
    site.slow = {"a": 12}
    site.run(2)
    for seconds, duration in (0.2, 2), (2, None), (1, QUICK):
        site.ordinary = {"a": duration}
        site.run(seconds)
    assert site.warnings(30) == set()


@each_age
@pytest.mark.parametrize(("servers", "warning"), [("ab", "web"), ("a", "a")])
def test_late_responses_are_still_reported_within_15_seconds(earlier_responses, servers, warning):
    assert MixedSite(earlier_responses, affinity=Affinity.SESSION).slow_down(servers, 15) == {warning}


def test_queues_are_reported_on_a_site_whose_long_polls_have_just_begun():
    site = MixedSite(20)
    site.slow = {"a": 6, "b": 6}
    site.run(10)
    assert site.slow_down("ab", 30) == {"web"}


def test_long_polls_that_have_ended_hide_no_later_queue():
    site = MixedSite(20)
    site.slow = {"a": 22, "b": 22}
    site.run(10)
    site.slow = {}
    site.run(24)
    assert site.slow_down("ab", 10) == {"web"}


def test_servers_that_stop_responding_are_overloaded():
    site = MixedSite(20)
    site.slow = {"a": 1, "b": 1}
    site.run(3)
    site.slow = site.ordinary = {"a": inf, "b": inf}
    assert site.warnings(5) == {"web"}


def test_without_affinity_requests_that_hang_on_one_server_are_a_backlog():
    site = MixedSite(20)
    site.slow = {"a": inf}
    assert site.warnings(10) == {"a"}


def test_long_polls_that_begin_at_a_reload_are_no_overload():
    site = MixedSite(200)
    site.slow = {"a": 22, "b": 22}
    site.run(2)
    site.views.update({name: replace(view, responses=0) for name, view in site.views.items()})
    assert site.warnings(30) == set()


def test_servers_that_hang_after_long_polls_have_begun_are_overloaded():
    site = MixedSite(20)
    site.slow = {"a": 60, "b": 60}
    site.run(4)
    site.ordinary = {"a": inf, "b": inf}
    assert site.warnings(6) == {"web"}


class OneQueue(Queue):
    """A queue whose usual delay is zero, and whose server has a response time of 0.1 s."""

    def __init__(self, responses):
        super().__init__(0.0)
        self.responses = responses
        self.poll(0, 10, 0.1)
        self.poll(0.2, 20, 0.1)

    def poll(self, now, waiting, response_time):
        self.responses += 1
        view = replace(UP, responses=self.responses, response_time=response_time)
        self.update(view, waiting, Attempts(1), now)
        return self.confirmed_excess


@pytest.mark.parametrize(
    ("responses", "average", "is_overtaken"),
    [
        pytest.param(7, 0.14, True, id="the response has taken 0.5 s"),
        pytest.param(7, 0.16, False, id="0.7 s"),
        pytest.param(100_000, 0.101, True, id="HAProxy may only have rounded differently"),
        pytest.param(100_000, 0.102, False, id="over 1 s"),
    ],
)
def test_response_overtakes_if_it_has_slowed_down_by_under_a_twentieth_of_the_delay(
    responses, average, is_overtaken
):
    assert OneQueue(responses).poll(10, 30, average) == (0 if is_overtaken else 10)


def test_response_time_of_a_large_window_is_not_overestimated():
    assert OneQueue(100_000).poll(100, 30, 0.103) == 0


def test_overtaken_delay_may_vary_by_30_percent_also_after_it_has_fallen():
    queue = OneQueue(7)
    queue.poll(5, 30, 0.1)
    assert queue.poll(10, 30, 0.1) == 0
    queue.update(replace(UP), 30, Attempts(20, 20), 10.2)
    assert queue.poll(10.4, 30, 0.1) == 0
    assert queue.poll(25, 30, 5) == pytest.approx(20 - 13)


def test_long_polls_that_begin_again_are_compared_with_the_latest_response_time():
    queue = OneQueue(7)
    queue.poll(10, 30, 0.4)
    queue.poll(11, 0, 0.4)
    queue.poll(12, 10, 0.4)
    queue.poll(12.2, 10, 0.4)
    assert queue.poll(14, 10, 0.4) == 0


def test_reload_that_ends_at_the_same_count_of_responses_overtakes_nothing():
    queue = OneQueue(7)
    queue.responses -= 1
    assert queue.poll(10, 30, 0.1) == queue.served_excess == 10


def test_average_of_the_first_1024_responses_is_their_plain_mean():
    queue = OneQueue(7)
    queue.responses = 1023
    assert queue.poll(10, 30, 0.5) == 0


def test_usual_delay_is_not_confirmed_as_an_excess():
    queue = Queue(0.0)
    for now, responses in (0, 0), (2, 0), (2, 1), (3, 1):
        queue.update(UP, 30, Attempts(responses), now)
    assert queue.confirmed_excess == pytest.approx(3 - 1.3 * 2)
