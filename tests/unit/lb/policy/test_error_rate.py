"""The error rate counts what clients received, and says when a clear share of it fails."""

from collections import Counter
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from gossip.drain.thresholds import WINDOW
from lb.policy.assessment import is_failing
from lb.policy.error_rate import ErrorRates
from lb.policy.view import (
    AttemptCounters,
    BackendView,
    Responses,
    ServerName,
    ServerView,
    Traffic,
    WorkerIdentity,
    WorkerView,
)
from tests.unit.lb.policy.judged_site import failing_servers

A, B = ServerName("web", "a"), ServerName("web", "b")
Counters = tuple[int, int, int]
ZERO = (0, 0, 0)


def server(responses: int, errors: int = 0, requests: int = 0, **attempts: int) -> ServerView:
    counters = AttemptCounters(**attempts)
    return ServerView(
        Traffic.ACTIVE, requests=requests, responses=responses, errors=errors, attempts=counters
    )


def view(at: float, web: Counters, a: Counters | None = None, b: Counters = ZERO, pid: int = 1) -> WorkerView:
    """The counters are responses, errors and unanswered requests. By default, server a has had all."""
    servers = {
        name: server(responses, errors, started=responses + unanswered, faults=unanswered)
        for name, (responses, errors, unanswered) in ((A, a or web), (B, b))
    }
    return WorkerView(WorkerIdentity(pid, 0), at, servers, {"web": BackendView(*web, started=web[0])})


def observed(*views: WorkerView) -> ErrorRates:
    rates = ErrorRates()
    for each in views:
        rates.observe(each)
    return rates


def failing_seconds(per_second: int, one_in: int, errors_from: int, errors_until: int) -> list[int]:
    rates, responses, errors, found = ErrorRates(), 0, 0, []
    for second in range(120):
        for _ in range(per_second):
            responses += 1
            errors += errors_from <= second < errors_until and responses % one_in == 0
        rates.observe(view(second, (responses, errors, 0)))
        if is_failing(rates.recent("web", second)):
            found.append(second)
    return found


@pytest.mark.parametrize("per_second", [2, 100])
def test_a_third_of_errors_is_reported_soon_and_until_they_end(per_second):
    found = failing_seconds(per_second, 3, 30, 60)
    assert found == list(range(found[0], found[-1] + 1))
    assert 30 <= found[0] <= 35
    assert 60 <= found[-1] < 60 + WINDOW


@pytest.mark.parametrize("per_second", [2, 100, 1000])
def test_one_error_in_a_thousand_is_never_reported(per_second):
    assert failing_seconds(per_second, 1000, 0, 120) == []


def test_stray_errors_are_not_reported_even_without_other_traffic():
    assert [is_failing(Responses(count, count)) for count in (2, 3)] == [False, True]


def test_counts_of_the_first_view_are_ignored_because_their_age_is_unknown():
    first = view(0, (50, 50, 0))
    assert observed(first, first).total("web") == Responses()


@pytest.mark.parametrize(
    ("web", "a", "b", "received"),
    [
        pytest.param((9, 4, 0), (0, 0, 4), (5, 0, 0), [(9, 4), (4, 4), (5, 0)], id="502 and 504"),
        pytest.param((5, 0, 4), (0, 0, 4), (5, 0, 0), [(9, 4), (4, 4), (5, 0)], id="closed connections"),
        pytest.param((3, 3, 0), ZERO, ZERO, [(3, 3), (0, 0), (0, 0)], id="503 without a server"),
        pytest.param((0, 0, 3), ZERO, ZERO, [(0, 0), (0, 0), (0, 0)], id="closed by a rule"),
    ],
)
def test_each_request_counts_once_at_the_server_where_it_ended(web, a, b, received):
    rates = observed(view(0, ZERO), view(1, web, a, b))
    assert [rates.total(each) for each in ("web", A, B)] == [Responses(*each) for each in received]


class Worker:
    """A worker with the server `A`. Its methods change the counters, and let `rates` read them."""

    def __init__(self) -> None:
        self.rates, self.now, self._pid = ErrorRates(), 0.0, 1
        self._counters = Counter[str]()
        self.poll()

    def poll(self, *increases: dict[str, int]) -> None:
        for increase in increases:
            self._counters.update(increase)
        counters = {"responses": 0, **self._counters}
        backend = BackendView(*(counters.pop(name, 0) for name in ("sent", "sent_errors", "unanswered")))
        self._show({A: server(**counters)}, {"web": backend})

    def reload(self) -> None:
        self._pid += 1
        self._counters.clear()

    def remove_server(self) -> None:
        self._show({}, {})
        self._counters.clear()

    def _show(self, servers, backends) -> None:
        self.now += 0.25
        self.rates.observe(WorkerView(WorkerIdentity(self._pid, 0), self.now, servers, backends))

    def totals(self) -> tuple[Responses, Responses]:
        return self.rates.total(A), self.rates.total("web")


BEGIN, END = {"started": 1, "requests": 1}, {"requests": -1}
HEADER, BAD_GATEWAY = {"responses": 1, "sent": 1}, {"sent": 1, "sent_errors": 1}
UPGRADE = HEADER | {"informational": 1}
SUCCESS, FAILURE, ABANDONED = Responses(1), Responses(1, 1), Responses(abandoned=1)
OUTCOMES = {
    # name: (the increases from the beginning to the end, what the server and the backend count)
    "200": ([BEGIN, HEADER, END], SUCCESS, SUCCESS),
    "500": ([BEGIN, HEADER | BAD_GATEWAY | {"errors": 1}, END], FAILURE, FAILURE),
    "retried": ([BEGIN, END | {"retried": 1, "faults": 1}], Responses(retried=1), Responses()),
    "timeout": ([BEGIN, END | BAD_GATEWAY | {"faults": 1}], FAILURE, FAILURE),
    "garbage": ([BEGIN, END | BAD_GATEWAY | {"faults": 2}], FAILURE, FAILURE),
    "closed": ([BEGIN, END | {"unanswered": 1}], FAILURE, FAILURE),
    "reset": ([BEGIN, END | {"unanswered": 1, "faults": 1, "server_aborts": 1}], FAILURE, FAILURE),
    "abandoned": ([BEGIN, END | {"client_aborts": 2, "sent": 1}], ABANDONED, ABANDONED),
    "cancelled download": ([BEGIN, HEADER, END | {"client_aborts": 1}], SUCCESS, SUCCESS),
    "truncated": ([BEGIN, HEADER, END | {"faults": 1, "server_aborts": 1}], FAILURE, FAILURE),
}


@pytest.mark.parametrize("is_polled_often", [False, True])
def test_each_attempt_counts_once_by_its_outcome_whatever_came_before(is_polled_often):
    worker = Worker()
    for names in product(OUTCOMES, repeat=2):
        for name in names:
            steps, of_server, of_backend = OUTCOMES[name]
            before = worker.totals()
            for increases in zip(steps) if is_polled_often else [steps]:
                worker.poll(*increases)
            assert worker.totals() == (before[0] + of_server, before[1] + of_backend), names
            assert worker.rates.waiting(A) == 0, names


@pytest.mark.parametrize(
    ("opening", "waiting"), [([BEGIN], 3), ([BEGIN, HEADER], 0)], ids=["poll", "download"]
)
def test_requests_in_flight_do_not_change_how_other_attempts_count(opening, waiting):
    for name in ("200", "500", "retried", "timeout", "garbage", "cancelled download", "truncated"):
        steps, of_server, of_backend = OUTCOMES[name]
        worker = Worker()
        worker.poll(*opening * 3)
        before = worker.totals()
        worker.poll(*steps)
        assert worker.totals() == (before[0] + of_server, before[1] + of_backend), name
        assert worker.rates.waiting(A) == waiting, name


@pytest.mark.parametrize("restart", [Worker.reload, Worker.remove_server])
def test_open_requests_are_forgotten_with_their_counters(restart):
    worker = Worker()
    worker.poll(BEGIN, BEGIN, UPGRADE)
    restart(worker)
    before = worker.rates.total(A)
    worker.poll(*OUTCOMES["truncated"][0], BEGIN, HEADER)
    assert (worker.rates.total(A) - before, worker.rates.waiting(A)) == (Responses(2, 1), 0)


def test_request_that_ends_without_a_trace_no_longer_waits():
    worker = Worker()
    worker.poll(BEGIN, BEGIN)
    worker.poll(END)
    assert (worker.rates.waiting(A), worker.totals()) == (1, (Responses(), Responses()))


def test_error_counters_that_fall_never_lower_a_total():
    worker = Worker()
    worker.poll(*OUTCOMES["500"][0], *OUTCOMES["reset"][0])
    falling = dict.fromkeys(("errors", "sent_errors", "unanswered", "faults", "server_aborts"), -1)
    worker.poll(*OUTCOMES["200"][0], falling)
    assert worker.totals() == (Responses(3, 2), Responses(3, 2))


def test_attempts_in_tcp_mode_are_not_counted():
    views = (
        WorkerView(
            WorkerIdentity(1, 0), n, {A: ServerView(Traffic.ACTIVE, attempts=AttemptCounters(n, faults=n))}
        )
        for n in range(3)
    )
    assert observed(*views).total(A) == Responses()


@pytest.mark.parametrize("name", ["500", "abandoned"])
def test_server_is_failing_for_one_window_after_its_failed_attempts(name):
    worker = Worker()
    worker.poll(*OUTCOMES["200"][0])
    worker.poll(*OUTCOMES[name][0] * 20)
    assert failing_servers(worker.rates, (A, B), worker.now + WINDOW - 1) == {A}
    assert failing_servers(worker.rates, (A, B), worker.now + WINDOW) == set()


def test_window_has_the_same_responses_however_often_it_is_polled():
    worker = Worker()
    for _ in range(4 * 20):
        worker.poll(*OUTCOMES["200"][0])
    assert [worker.rates.recent(A, worker.now, window).total for window in (WINDOW, 2.0, 0.75)] == [60, 8, 0]


def test_truncated_response_with_an_old_header_is_one_recent_error():
    worker = Worker()
    worker.poll(BEGIN, HEADER)
    worker.now += WINDOW
    worker.poll(END | {"server_aborts": 1})
    assert worker.rates.recent(A, worker.now) == FAILURE


def test_abandoned_requests_are_a_fault_only_if_hardly_any_request_gets_a_response():
    assert is_failing(Responses(1, abandoned=20))
    assert not is_failing(Responses(20, abandoned=40))
    assert [is_failing(Responses(abandoned=count)) for count in (9, 10)] == [False, True]


@pytest.mark.parametrize(
    ("a", "b", "failing"),
    [
        ((100, 20), (100, 0), {A}),
        ((100, 20), (100, 18), set()),
        ((9, 9), (9, 9), {A, B}),
        ((100, 20), (0, 0), set()),
    ],
)
def test_a_server_is_failing_if_it_is_worse_than_its_peers_or_mostly_fails(a, b, failing):
    rates = observed(view(0, ZERO), view(1, ZERO, (*a, 0), (*b, 0)))
    assert failing_servers(rates, (A, B), 1) == failing


@given(st.lists(st.tuples(st.integers(0, 9), st.integers(0, 9), st.booleans()), max_size=30))
def test_totals_survive_reloads(steps):
    rates, expected, counter, pid = observed(view(0, ZERO)), Responses(), Responses(), 1
    for at, (good, bad, is_reloaded) in enumerate(steps):
        if is_reloaded:
            counter, pid = Responses(), pid + 1
        counter, expected = (each + Responses(good + bad, bad) for each in (counter, expected))
        rates.observe(view(at / 3, (counter.total, counter.errors, 0), pid=pid))
        assert rates.total(A) == rates.total("web") == rates.recent(A, at / 3) == expected


def test_backend_counters_that_are_too_low_for_a_moment_count_nothing_twice():
    counters = (BackendView(10, 2, 0, 10), BackendView(9, 1, 0, 11), BackendView(11, 2, 0, 12))
    views = (WorkerView(WorkerIdentity(1, 0), at, {}, {"web": each}) for at, each in enumerate(counters, 1))
    assert observed(view(0, ZERO), *views).total("web") == Responses(11, 2)


def test_counters_that_start_again_in_the_same_worker_are_added():
    rates = observed(view(0, ZERO), view(1, (10, 5, 0)), view(2, (2, 1, 0)))
    assert rates.total(A) == rates.total("web") == Responses(12, 6)


def test_recent_errors_of_a_server_end_with_its_maintenance():
    held = WorkerView(
        WorkerIdentity(1, 0), 2, {A: replace(server(5, 5, started=5), traffic=Traffic.MAINTENANCE)}
    )
    rates = observed(view(0, ZERO), view(1, (5, 5, 0)), held)
    assert (rates.recent(A, 2), rates.total(A)) == (Responses(), Responses(5, 5))


def test_removed_servers_and_backends_are_forgotten():
    rates = observed(view(0, ZERO), view(1, (5, 5, 0)), WorkerView(WorkerIdentity(1, 0), 2))
    assert rates.total(A) == rates.recent("web", 2) == Responses()
    assert not rates.has_sent_5xx(A, 2)


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ([BEGIN], False),
        ([BEGIN, HEADER], True),
        ([BEGIN, UPGRADE, *OUTCOMES["abandoned"][0]], True),
        ([BEGIN, UPGRADE, END, BEGIN], False),
    ],
    ids=["slow", "event stream", "WebSocket beside an abandoned request", "slow after a WebSocket"],
)
def test_open_request_is_a_stream_once_it_has_its_header(steps, expected):
    worker = Worker()
    for step in steps:
        worker.poll(step)
    assert worker.rates.has_streams(A, server(responses=0, requests=1)) is expected


def test_a_pending_retry_outlasts_a_reload_and_is_forgotten_with_its_server():
    rates, name, idle = ErrorRates(), ServerName("web", "a"), ServerView(Traffic.ACTIVE)
    refused = ServerView(Traffic.ACTIVE, attempts=AttemptCounters(1, retried=1))
    pending = []
    for pid, servers in ((1, {name: idle}), (1, {name: refused}), (2, {name: idle}), (2, {})):
        rates.observe(WorkerView(WorkerIdentity(pid, 0), 5.0, servers))
        pending.append(rates.may_retry(name, 6.0))
    assert pending == [False, True, True, False]


@pytest.mark.parametrize(("lost", "retries", "failing"), [(3, 3, {A, B}), (3, 2, {A}), (2, 6, set())])
def test_server_that_gets_only_the_retries_of_failed_requests_is_failing_too(lost, retries, failing):
    retried = server(0, started=retries, redispatched=retries, faults=retries)
    last = view(1, (0, 0, lost))
    rates = observed(view(0, ZERO), replace(last, servers={**last.servers, B: retried}))
    assert failing_servers(rates, (A, B), 1) == failing


def test_only_a_recent_5xx_of_the_server_itself_counts_as_sent():
    rates = observed(view(0, ZERO), view(1, (1, 1, 1), a=(1, 1, 0), b=(0, 0, 1)))
    assert [rates.has_sent_5xx(*each) for each in ((A, 1), (B, 1), (A, 1 + WINDOW))] == [True, False, False]


def test_3xx_and_4xx_are_counted_apart():
    counted = replace(server(6, started=6, declined=5), client_errors=2)
    rates = observed(view(0, ZERO), replace(view(1, ZERO), servers={A: counted}))
    assert rates.total(A) == Responses(6, client_errors=2, redirects=3)


@pytest.mark.parametrize(
    ("backend", "from_server", "expected"),
    [
        (BackendView(10, client_errors=7, client_aborts=4), 0, 3),
        (BackendView(10, client_errors=7, client_aborts=8, denied=2), 3, 5),
        (BackendView(10, client_errors=0, denied=2), 0, 0),
        (BackendView(10, errors=8, redirects=1, client_errors=10), 0, 1),
    ],
    ids=["aborts", "aborts that count twice", "a denial with another status", "both passes of a wait"],
)
def test_client_that_gives_up_has_received_no_4xx(backend, from_server, expected):
    sent = replace(server(from_server, started=from_server, declined=from_server), client_errors=from_server)
    rates = observed(view(0, ZERO), WorkerView(WorkerIdentity(1, 0), 1, {A: sent}, {"web": backend}))
    assert rates.total("web").client_errors == expected


@pytest.mark.parametrize(("counters", "expected"), [((1, 1, 0), True), ((0, 0, 1), False)])
def test_closed_connection_is_no_5xx_of_the_backend(counters, expected):
    rates = observed(view(0, ZERO), view(1, counters))
    assert (rates.total("web").errors, rates.has_sent_5xx("web", 1)) == (1, expected)


def test_responses_without_another_class_are_2xx():
    assert Responses(10, 1, client_errors=2, redirects=3).by_class == {"2xx": 4, "3xx": 3, "4xx": 2, "5xx": 1}
    assert Responses(1, 1, client_errors=1).by_class["2xx"] == 0


def test_denied_requests_are_counted_for_their_backend():
    rates = observed(view(0, ZERO), replace(view(1, ZERO), backends={"web": BackendView(5, denied=2)}))
    assert rates.total("web").denied == 2


@pytest.mark.parametrize(("now", "span"), [(100, 15), (114.5, 15.6)])
def test_responses_after_an_idle_time_are_not_spread_over_that_time(now, span):
    assert observed(view(0, ZERO), view(100, (5, 0, 0))).recent_with_span(A, now)[1] == pytest.approx(span)


@pytest.mark.parametrize(("steps", "expected"), [([], False), ([BEGIN, UPGRADE, BEGIN], True)])
def test_queued_request_is_no_stream_and_hides_no_websocket(steps, expected):
    worker = Worker()
    worker.poll(*steps)
    queueing = replace(server(0, requests=2 if expected else 1), queued=1)
    assert worker.rates.has_streams(A, queueing) is expected


@pytest.mark.parametrize("queued", [0, 3])
def test_open_requests_that_the_counters_do_not_explain_are_not_timed(queued):
    busy = replace(server(0, requests=3, started=1), queued=queued, response_time=0.1)
    assert observed(view(0, ZERO), replace(view(1, ZERO), servers={A: busy})).total(A).timed == 0


def test_count_of_closed_connections_that_was_too_high_for_a_moment_hides_no_later_error():
    rates = observed(view(0, ZERO), view(1, (0, 0, 4), ZERO), view(2, ZERO), view(3, (0, 0, 4)))
    assert rates.total("web") == Responses(4, 4)


def test_count_of_websockets_that_was_too_high_for_a_moment_makes_no_later_reset_an_error():
    opened = server(1, requests=1, started=1, informational=1)
    reset = server(1, started=1, informational=1, faults=1, server_aborts=1)
    polls = (server(0), 0), (server(0), 1), (opened, 0), (reset, 1)
    views = (
        WorkerView(WorkerIdentity(1, 0), at, {A: each}, {"web": BackendView(tunnels=tunnels)})
        for at, (each, tunnels) in enumerate(polls)
    )
    assert observed(*views).total(A) == Responses(1)


def test_reload_into_a_worker_without_backends_forgets_the_responses():
    empty = WorkerView(WorkerIdentity(2, 0), 2, requests=0)
    assert observed(view(0, ZERO), view(1, (9, 9, 0)), empty).recent("web", 2).total == 0
