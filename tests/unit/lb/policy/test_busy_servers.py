"""Health checks that only time out never empty a backend, and keep no hung server next to a good one."""

import pytest
from msgspec.structs import replace

from lb.policy.error_rate import ErrorRates
from lb.policy.traffic.busy import EPISODE_GAP, MAX_UNREACHABLE_TIME, SHEDDING_GAP
from lb.policy.traffic.inputs import BackendRules, Membership, ProbeResults
from lb.policy.traffic.judge import Judge
from lb.policy.view import AttemptCounters, WorkerView
from tests.unit.lb.haproxy.api.views import A, B, row, servers
from tests.unit.lb.queries.harness import Balancer
from tests.unit.properties.models import BOTH, given_choices

SLOW, SLOW_DOWN = row("UP 1/2", "L7TOUT"), row("DOWN", "L7TOUT")
UNREACHABLE, NO_ROUTE = row("UP 1/2", "L4TOUT"), row("UP 1/2", "L4CON", last_chk="No route to host")
CUT_OFF = row("DOWN", "L4TOUT")
HEALTHY = row("UP", "L7OK")
REFUSED = row("DOWN", "L4CON", last_chk="Connection refused")


def in_http_mode(*rows):
    return {name: replace(view, responses=0) for name, view in servers(*rows).items()}


def counted(state, waiting, served):
    view = in_http_mode(state)[A]
    return {A: replace(view, requests=waiting, responses=served, attempts=AttemptCounters(waiting + served))}


def kept_after(*samples, **settings):
    return actions_after(*samples, **settings).to_mark_up


def actions_after(*samples, **rules):
    rates, decisions = ErrorRates(), Balancer(2).decisions.snapshot
    judge, membership = Judge(rates), Membership(lambda _: False, lambda _: False, 0.0, 1.0)
    for now, sample in enumerate(samples):
        rates.observe(WorkerView(None, now, sample))
        judge.observe(sample, decisions, {"web": BackendRules(**rules)}, membership, now)
    return judge.decide(ProbeResults())


@pytest.mark.parametrize(
    ("rows", "kept"),
    [
        pytest.param((SLOW, SLOW), [A, B], id="all are busy"),
        pytest.param((SLOW, SLOW_DOWN), [A], id="the last one is busy"),
        pytest.param((SLOW, row("UP", "INI")), [A], id="the other has no result"),
        pytest.param((SLOW, row("UP 1/2", "L7STS")), [A], id="the other is failing"),
        pytest.param((SLOW, row("DRAIN", "L7OK")), [A], id="the other is drained"),
        pytest.param((SLOW, HEALTHY | {"pxname": "api"}), [A], id="another backend is healthy"),
        pytest.param((SLOW_DOWN, REFUSED), [A], id="the last one has died"),
        pytest.param((SLOW, HEALTHY), [], id="one hangs"),
        pytest.param((SLOW_DOWN, HEALTHY), [], id="one has hung"),
        pytest.param((SLOW, row("no check")), [], id="the other has no check"),
        pytest.param((SLOW, HEALTHY | {"bck": 1}), [], id="a backup server is healthy"),
        pytest.param((row("UP", "L7TOUT"),), [], id="already kept"),
        pytest.param((row("UP 1/2", "L7STS"), REFUSED), [], id="real failures"),
        pytest.param((UNREACHABLE, NO_ROUTE), [A, B], id="all are cut off"),
        pytest.param((UNREACHABLE, HEALTHY), [], id="one is cut off"),
        pytest.param((row("DRAIN 1/2", "L7TOUT"), row("MAINT", "L7TOUT")), [], id="drained"),
        pytest.param((row("DOWN (agent)", "L7TOUT"), SLOW_DOWN | {"weight": 0}), [], id="excluded"),
    ],
)
def test_only_the_last_servers_of_a_backend_survive_timeouts(rows, kept):
    assert kept_after(in_http_mode(HEALTHY, HEALTHY), in_http_mode(*rows)) == kept


@pytest.mark.parametrize(("state", "kept"), [(SLOW, [A]), (SLOW_DOWN, [A]), (UNREACHABLE, []), (CUT_OFF, [])])
def test_requests_that_can_wait_are_not_sent_to_an_unreachable_last_server(state, kept):
    assert kept_after(in_http_mode(HEALTHY), in_http_mode(state), waits_if_unreachable=True) == kept


@pytest.mark.parametrize(
    ("rows", "given_up"),
    [
        pytest.param((CUT_OFF, CUT_OFF), ["web"], id="all are silent"),
        pytest.param((NO_ROUTE | {"status": "DOWN"}, REFUSED), ["web"], id="the last one has no route"),
        pytest.param((UNREACHABLE, UNREACHABLE), [], id="they are still kept"),
        pytest.param((CUT_OFF, HEALTHY), [], id="one still serves"),
        pytest.param((REFUSED, REFUSED), [], id="all have crashed"),
    ],
)
def test_the_default_wait_does_not_follow_the_attempts_to_connect(rows, given_up):
    samples = [in_http_mode(HEALTHY, HEALTHY), in_http_mode(*rows)]
    assert actions_after(*samples, waits_by_default=True).given_up == given_up
    assert actions_after(*samples, waits_by_default=True, waits_if_unreachable=True).given_up == []
    assert actions_after(*samples).given_up == []


@pytest.mark.parametrize(
    ("rows", "seconds", "cut_off"),
    [
        pytest.param((CUT_OFF, CUT_OFF), 1, ["web"], id="all are cut off"),
        pytest.param((CUT_OFF, REFUSED), 1, ["web"], id="the last one is cut off"),
        pytest.param((CUT_OFF, CUT_OFF), int(MAX_UNREACHABLE_TIME) + 1, [], id="they have long been cut off"),
        pytest.param((UNREACHABLE, HEALTHY), 1, ["web"], id="the first check has timed out"),
        pytest.param((REFUSED, REFUSED), 1, [], id="all have crashed"),
        pytest.param((NO_ROUTE, NO_ROUTE), 1, [], id="attempts to connect fail at once"),
        pytest.param((row("MAINT", "L4TOUT"), REFUSED), 1, [], id="it would not return"),
    ],
)
def test_the_default_wait_is_prolonged_if_servers_are_unreachable(rows, seconds, cut_off):
    samples = [in_http_mode(HEALTHY, HEALTHY), *[in_http_mode(*rows)] * seconds]
    assert actions_after(*samples, waits_by_default=True, waits_if_unreachable=True).cut_off == cut_off
    assert actions_after(*samples, waits_if_unreachable=True).cut_off == []
    assert actions_after(*samples, waits_by_default=True).cut_off == []


@pytest.mark.parametrize(
    ("history", "kept"),
    [
        pytest.param((), [], id="no result is known"),
        pytest.param((row("DOWN", "L7STS"),), [], id="it has never passed"),
        pytest.param((HEALTHY, row("DOWN", "L7STS"), SLOW_DOWN), [], id="it has failed since it passed"),
        pytest.param((HEALTHY, SLOW, row("UP", "INI")), [A], id="a reload came in between"),
    ],
)
def test_a_server_is_busy_only_if_its_last_finished_check_passed(history, kept):
    assert kept_after(*map(in_http_mode, (*history, SLOW_DOWN))) == kept


def test_a_server_in_tcp_mode_is_left_to_its_health_check():
    assert kept_after(servers(HEALTHY), servers(SLOW_DOWN)) == []


def test_a_server_is_not_kept_if_the_operator_has_a_fallback():
    assert kept_after(in_http_mode(HEALTHY), in_http_mode(SLOW), has_own_fallback=True) == []


def test_a_server_that_is_cut_off_is_kept_for_a_limited_time_in_each_outage():
    outage = [HEALTHY, *[UNREACHABLE] * int(MAX_UNREACHABLE_TIME)]
    assert kept_after(*map(in_http_mode, outage)) == [A]
    assert kept_after(*map(in_http_mode, [*outage, UNREACHABLE])) == []
    assert kept_after(*map(in_http_mode, outage * 2)) == [A]


@pytest.mark.parametrize(
    ("counts", "kept"),
    [
        pytest.param([(20, 0), (80, 0)], [A], id="slow requests block all workers"),
        pytest.param([(20, 0), (80, 0), (50, 40)], [A], id="it catches up"),
        pytest.param([(20, 0), (20, 20), (24, 500)], [A], id="clients wait for their responses"),
        pytest.param([(20, 0), (20, 20), (25, 40)], [], id="it falls behind"),
        pytest.param([(20, 0), (20, 20), (25, 40), (20, 60)], [], id="shedding has shortened the queue"),
    ],
)
def test_a_busy_server_is_kept_unless_it_responds_and_still_falls_behind(counts, kept):
    samples = (counted(SLOW, waiting, served) for waiting, served in counts)
    assert kept_after(in_http_mode(HEALTHY), *samples) == kept


@pytest.mark.parametrize(("calm", "kept"), [(2 * EPISODE_GAP, []), (SHEDDING_GAP + 1, [A])])
def test_a_server_that_has_fallen_behind_is_kept_again_only_after_a_long_calm(calm, kept):
    peak = [counted(SLOW, 20, 0), counted(SLOW, 20, 20), counted(SLOW, 25, 40)]
    pause = [counted(HEALTHY, 0, 65)] * int(calm)
    assert kept_after(in_http_mode(HEALTHY), *peak, *pause, counted(SLOW, 20, 65)) == kept


STATES = {
    "slow": SLOW,
    "slow and down": SLOW_DOWN,
    "unreachable": UNREACHABLE,
    "healthy": HEALTHY,
    "refused": REFUSED,
}


@given_choices(80, a=STATES, b=STATES, seconds=(1, 1, 29, 32), waits=BOTH)
def test_timeouts_alone_never_empty_a_backend(a, b, seconds, waits):
    if "healthy" in (a, b):
        kept_states = set()
    elif {a, b} <= {"slow and down", "refused"}:
        kept_states = {"slow and down"}
    else:
        kept_states = {"slow"} if waits or seconds > 30 else {"slow", "unreachable"}
    samples = [in_http_mode(HEALTHY, HEALTHY), *[in_http_mode(STATES[a], STATES[b])] * seconds]
    kept = kept_after(*samples, waits_if_unreachable=waits)
    assert kept == [name for name, state in ((A, a), (B, b)) if state in kept_states]


def test_a_hung_server_is_not_kept_next_to_a_good_one_although_requests_queue_on_both():
    samples = ({**counted(SLOW, waiting, 1), B: counted(HEALTHY, waiting, 1)[A]} for waiting in (5, 6, 7))
    assert kept_after(in_http_mode(HEALTHY, HEALTHY), *samples) == []
