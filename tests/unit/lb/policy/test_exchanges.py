"""The counts agree with what the clients of a real HAProxy have received, in the recorded exchanges."""

from itertools import permutations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from gossip.deploy.soak import Soak
from gossip.drain.hold_query import Counters, Report, Verdict
from lb.policy.view import Responses
from tests.support.exchanges.replay import A, B, Replay
from tests.support.exchanges.table import SCRIPTS, SETUPS, VERSIONS, Exchange, names_in, recording

LOOK_ALIKES = {"accepted unread upload": "close in the body", "crash in a 404 page": "rejected upload, reset"}
"""The exchanges that are counted wrongly, because they have the counters of a more common exchange."""
EARLIER_WEBSOCKET = {"web.stot": 1, "web.hrsp_1xx": 1}
versions = pytest.mark.parametrize("version", VERSIONS)


def find(version: str, name: str, setup: str = "plain") -> Exchange:
    return next(each for each in recording(version) if (each.setup, each.name) == (setup, name))


def has_failed(exchange: Exchange) -> bool:
    # For an HTTP/2 client, HAProxy 2.6 ends a crashed event stream as if it were complete.
    return exchange.result.startswith(("5", "closed", "truncated")) or exchange.name == "events, crash"


def total(exchange: Exchange, *cells: str) -> int:
    return sum(step.get(cell, 0) for step in exchange.steps for cell in cells)


def is_served(exchange: Exchange) -> bool:
    """Return whether the first attempt has satisfied the client."""
    attempts = total(exchange, "a.stot", "b.stot")
    return not has_failed(exchange) and exchange.result != "abandoned" and attempts == 1


def soak(replay: Replay, in_flight: int = 0) -> Soak:
    """Return a soak of the server `A` next to healthy peers."""
    made, own = Soak(), replay.rates.total(A).attempts
    for counters in (Counters(), Counters(own.total, own.failed, 1000, 0, replay.rates.waiting(A))):
        made.add({"lb": Report(Verdict.YES, requests=in_flight, counters={"web": counters})})
    return made


@versions
def test_recording_has_every_exchange(version):
    assert [each[:2] for each in recording(version)] == [(s, name) for s in SETUPS for name in names_in(s)]


@versions
def test_look_alikes_have_the_same_counters(version):
    for name, other in LOOK_ALIKES.items():
        assert find(version, name).steps == find(version, other).steps


@pytest.mark.parametrize("name", [name for name in SCRIPTS if name not in LOOK_ALIKES])
def test_exchange_counts_as_its_client_has_seen_it(name):
    for version in VERSIONS:
        for exchange in (each for each in recording(version) if each.name == name):
            for polls in ([exchange.steps], zip(exchange.steps)):
                replay = Replay()
                for steps in polls:
                    replay.poll(*steps)
                assert_counts(replay, exchange, f"{version}: {exchange}")


def assert_counts(replay: Replay, exchange: Exchange, label: str) -> None:
    a, b, web = map(replay.rates.total, (A, B, "web"))
    assert (b.attempts.failed, replay.rates.waiting(A)) == (0, 0), label
    if exchange.result == "abandoned":
        is_noticed = not total(exchange, "a.hrsp_2xx")  # or else, HAProxy has waited for the response
        assert a == web == (Responses(abandoned=1) if is_noticed else Responses(1)), label
        return
    if exchange.setup == "waited" and has_failed(exchange):  # the backend may count both passes
        assert 1 <= web.errors <= web.total <= 2, label
    else:
        is_redirect, is_4xx = (exchange.result[0] == digit for digit in "34")
        assert replace(web, client_errors=0) == Responses(1, has_failed(exchange), redirects=is_redirect), (
            label
        )
        # After a client abort, the backend's 4xx may be HAProxy's own 400. The server's count stays exact.
        assert web.client_errors == is_4xx or (is_4xx and total(exchange, "web.cli_abrt")), label
        assert a.client_errors + b.client_errors == is_4xx, label
    if total(exchange, "b.stot"):
        assert a == Responses(retried=1), label
    else:
        assert (a.total, a.errors, a.abandoned) == (1, has_failed(exchange), 0), label
        retries = total(exchange, "a.stot") - 1
        assert retries / 2 <= a.retried <= retries, label


@versions
def test_each_kind_of_retry_is_noticed_after_many_of_the_other_kind(version):
    for earlier, later in permutations(("refused, other server", "always refused")):
        replay = Replay(*find(version, earlier).steps * 9)
        replay.poll(*find(version, later).steps)
        assert replay.rates.may_retry(A, replay.now)


@versions
def test_peer_is_not_blamed_for_a_crash_that_coincides_with_its_own_exchange(version):
    websocket = find(version, "WebSocket, server closes").steps
    at_peer = [{cell.replace("a.", "b."): n for cell, n in step.items()} for step in websocket]
    for steps in (at_peer, find(version, "crash after hints").steps):
        replay = Replay()
        replay.poll(*steps, *find(version, "close before the header", "reused").steps)
        assert (replay.rates.total(A).errors, replay.rates.total(B).errors) == (1, 0)


@versions
def test_rejected_upload_excuses_one_abort_even_after_other_responses(version):
    replay, rejected = Replay(), find(version, "rejected upload, reset").steps
    truncated, errors = find(version, "close in the body").steps, []
    for steps in (rejected[:2], truncated[:2], rejected[2:], truncated[2:]):
        replay.poll(*steps)
        errors.append(replay.rates.total(A).errors)
    assert errors == [0, 0, 0, 1]


@versions
def test_abandoned_upload_hides_no_response_of_the_backend(version):
    replay = Replay()
    replay.poll(*find(version, "client gives up an upload").steps, *find(version, "page").steps)
    assert replay.rates.total("web") == Responses(1, abandoned=1)


@versions
def test_release_that_hangs_after_an_interim_response_fails_its_soak(version):
    replay = Replay()
    replay.poll(*find(version, "hints").steps[:2] * 30)
    assert soak(replay, in_flight=30).needs_more()
    assert "has responded to none" in soak(replay, in_flight=30).final_rejection()


@versions
def test_open_websockets_pass_a_soak_even_after_a_reload(version):
    replay, steps = Replay(), find(version, "WebSocket, server closes").steps
    replay.poll(*steps)
    replay.reload()
    replay.poll(*steps[:2] * 30)
    assert not soak(replay, in_flight=30).needs_more()


@versions
@pytest.mark.parametrize("name", ["close after continue", "reset after continue", "hints, close in the body"])
def test_open_websockets_and_earlier_404s_excuse_no_failure(version, name):
    not_found, websocket = find(version, "not found").steps, find(version, "WebSocket, server closes").steps
    for first, second in permutations((not_found, websocket[:2])):
        replay = Replay(EARLIER_WEBSOCKET)
        replay.poll(*first * 5)
        replay.poll(*second * 5)
        replay.poll(*find(version, name).steps)
        assert (replay.rates.total(A), replay.rates.waiting(A)) == (Responses(11, 1, client_errors=5), 0)


@versions
def test_websocket_that_ends_next_to_waiting_requests_leaves_them_waiting(version):
    replay = Replay()
    replay.poll(*find(version, "page").steps[:1] * 3, *find(version, "WebSocket, server closes").steps)
    assert replay.rates.waiting(A) == 3


@versions
def test_download_and_a_websocket_that_ends_during_it_are_no_failures(version):
    replay, download = Replay(), find(version, "download, client leaves").steps
    replay.poll(*download[:2], *find(version, "WebSocket, server resets").steps)
    replay.poll(*download[2:])
    assert replay.rates.total(A) == Responses(2)


@versions
@pytest.mark.parametrize("ending", [0, 5])
def test_websockets_hide_no_abandoned_request(version, ending):
    replay, websocket = Replay(EARLIER_WEBSOCKET), find(version, "WebSocket, client leaves").steps
    replay.poll(*websocket[:2] * 10)
    for _ in range(30):
        replay.poll(*find(version, "client gives up an upload").steps * 5, *websocket * ending)
    assert replay.rates.total(A) == Responses(10 + 30 * ending, abandoned=150)
    assert replay.rates.total("web").abandoned == 150


@st.composite
def mixed_polls(draw, is_wanted):
    """Draw the polls of overlapping exchanges."""
    known = recording(draw(st.sampled_from(VERSIONS)))
    wanted = [each for each in known if is_wanted(each) and each.name not in LOOK_ALIKES]
    exchanges = draw(st.lists(st.sampled_from(wanted), min_size=1, max_size=10))
    polls = [[] for _ in range(draw(st.integers(1, 8)))]
    for exchange in exchanges:
        times = sorted(draw(st.integers(0, len(polls) - 1)) for _ in exchange.steps)
        for time, step in zip(times, exchange.steps, strict=True):
            polls[time].append(step)
    return polls


pasts = st.sampled_from([{}, EARLIER_WEBSOCKET])


@given(mixed_polls(is_served), pasts)
def test_server_that_satisfies_all_clients_has_no_failure(polls, past):
    replay = Replay(past)
    for steps in polls:
        replay.poll(*steps)
    for counted in map(replay.rates.total, (A, "web")):
        assert (counted.errors, counted.retried, counted.abandoned) == (0, 0, 0)


@given(mixed_polls(has_failed), pasts)
def test_release_that_fails_all_clients_fails_its_soak_and_its_peer_is_not_blamed(polls, past):
    replay = Replay(past)
    for steps in polls * 5:
        replay.poll(*steps)
    assert soak(replay).rejection()
    assert replay.rates.total(B).errors == 0
