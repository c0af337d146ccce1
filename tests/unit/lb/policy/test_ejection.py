"""Ejection on virtual time: the real policy and error rates, with requests that the test balances."""

from math import inf

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gossip.drain.holds import Kind, Phase
from gossip.drain.thresholds import SILENCE_TIME, WINDOW
from lb.policy.traffic.ejection import BACKOFF, CALM_TIME, PROBATION_TIME, SLOW_TIME
from lb.policy.traffic.inputs import Affinity, BackendRules, Eject
from lb.policy.traffic.report import Kept
from lb.policy.traffic.states import Trigger
from lb.policy.view import Check, CheckState, ServerName
from tests.unit.lb.policy.judged_site import Site, failing_servers, fall_behind
from tests.unit.lb.queries.harness import DOWN, UP, WEB
from tests.unit.properties.models import given_choices

DAY = 86_400


def site_that_has_ejected_a(**options):
    site = Site(**options)
    site.errors = {"a": 1}
    assert site.run(2) == "a"
    return site


def test_a_broken_server_fails_under_one_percent_of_the_requests_and_returns_after_its_repair():
    site = site_that_has_ejected_a()
    site.run(118)
    assert site.failed < 0.01 * site.sent
    assert site.changes.count(Trigger.RETRY) == 3
    site.errors = {}
    assert site.run(BACKOFF.maximum) == ""


def test_the_backoff_starts_again_after_the_probation():
    site = site_that_has_ejected_a()
    site.errors = {}
    site.run(BACKOFF.initial + PROBATION_TIME)
    site.errors = {"a": 1}
    assert site.run(2) == "a"
    site.errors = {}
    assert site.run(BACKOFF.initial) == ""


@pytest.mark.parametrize(
    ("rate", "own", "shared", "seconds"), [(0.5, 1, 0, 90), (100, 0.2, 0, 6), (100, 1, 0.2, 4)]
)
def test_less_evidence_only_takes_longer(rate, own, shared, seconds):
    site = Site(rate=rate)
    site.errors = dict.fromkeys("abcd", shared)
    site.run(60)
    site.errors["a"] = own
    site.run(seconds)
    assert site.changes[0] is Trigger.FAILS


@pytest.mark.parametrize("share", [0.001, 0.05, 0.2, 1])
@pytest.mark.parametrize("seconds", [300, pytest.param(DAY, marks=pytest.mark.soak)])
def test_shared_errors_eject_no_server(share, seconds):
    site = Site()
    site.errors = dict.fromkeys("abcd", share)
    site.run(seconds)
    assert site.failed
    assert site.changes == []


def test_one_burst_of_errors_ejects_no_server():
    site = Site(rate=1000)
    site.errors = {"a": 1}
    site.run(0.2)
    site.errors = {}
    site.run(5)
    assert site.changes == []


def test_a_server_returns_when_its_peers_fail_too():
    site = site_that_has_ejected_a()
    site.errors = dict.fromkeys("abcd", 1)
    site.run(2)
    assert site.changes == [Trigger.FAILS, Trigger.SHARED]


def test_a_server_returns_to_overloaded_peers_and_stays_until_their_queues_have_emptied():
    site = site_that_has_ejected_a()
    site.latency = dict.fromkeys("bcd", 0.3)
    assert site.run(2) == "a"
    site.latency = dict.fromkeys("bcd", 4)
    assert site.run(2) == ""
    site.run(70)
    assert site.changes == [Trigger.FAILS, Trigger.OVERLOAD]
    assert site.kept == {"a": Kept.OVERLOAD}
    assert site.judge.report.overloaded == {"web": pytest.approx(3.5, abs=0.5)}
    site.latency = {}
    assert site.run(5) == "a"
    assert site.judge.report.overloaded == {}


@pytest.mark.parametrize(
    ("share", "affinity", "waits"),
    [(1, Affinity.NONE, False), (0.3, Affinity.NONE, True), (1, Affinity.SESSION, True)],
)
def test_after_a_peak_an_ejection_waits_if_it_gains_little_or_moves_sessions(share, affinity, waits):
    site = Site()
    site.rules = {"web": BackendRules(eject=Eject.FAILING, affinity=affinity)}
    for latency in (0.3, 2, 0):
        site.latency = dict.fromkeys("bcd", latency)
        site.run(3)
    site.errors = {"a": share}
    site.run(15)
    assert site.kept == ({"a": Kept.OVERLOAD} if waits else {})
    assert (Trigger.FAILS in site.changes) is not waits
    site.run(CALM_TIME - 15)
    assert Trigger.FAILS in site.changes


def test_one_slow_peer_among_many_does_not_end_an_ejection():
    site = site_that_has_ejected_a(count=10, hosts={"k": WEB}, rate=300)
    site.latency = {"b": 0.3}
    site.run(2)
    site.latency = {"b": 3}
    site.run(4)
    assert site.changes == [Trigger.FAILS]


@pytest.mark.parametrize(("earlier", "seconds"), [(0, 4), (0.3, 70)], ids=["from the start", "lately"])
def test_pages_that_are_always_slow_are_no_overload(earlier, seconds):
    site = Site()
    site.latency = dict.fromkeys("abcd", earlier)
    site.run(2)
    site.latency = dict.fromkeys("abcd", 3)
    site.run(seconds)
    assert site.judge.report.overloaded == {}
    site.errors = {"a": 1}
    site.run(9)
    assert site.changes == [Trigger.FAILS]


@pytest.mark.parametrize(
    ("rate", "share", "seconds", "ejected"),
    [(100, 0.9, 30, ""), (100, 1, 4, ""), (100, 1, 6, "a"), (4, 1, 18, ""), (4, 1, 25, "a")],
)
def test_with_sessions_only_a_server_that_serves_nothing_is_ejected(rate, share, seconds, ejected):
    site = Site(rate=rate)
    site.rules = {"web": BackendRules(eject=Eject.FAILING, affinity=Affinity.SESSION)}
    site.errors = {"a": share}
    assert site.run(seconds) == ejected
    assert site.kept == ({} if ejected else {"a": Kept.AFFINITY})


@pytest.mark.parametrize("is_deployed", [False, True])
def test_a_new_server_that_fails_everything_gets_one_warm_up_unless_a_deploy_broke_it(is_deployed):
    site = Site()
    site.show("a", DOWN)
    site.run(1)
    if is_deployed:
        site.hold("a", Phase.CHECKING)
    site.show("a", UP)
    site.errors = {"a": 1}
    site.run(25)
    assert site.kept == ({} if is_deployed else {"a": Kept.WARMING_UP})
    site.run(80)
    assert site.changes.count(Trigger.WARM_UP) == (0 if is_deployed else 1)


def test_a_release_that_warms_up_slowly_is_not_hung():
    site = Site()
    site.hold("a", Phase.CHECKING)
    site.latency = {"a": 15}
    site.run(30)
    assert site.changes == []


def test_an_old_stall_does_not_delay_the_ejection_of_a_hung_server():
    site = Site()
    site.latency = {"a": 14}
    site.run(6)
    site.latency = {}
    site.run(SLOW_TIME + 15)
    site.latency = {"a": inf}
    assert site.run(SILENCE_TIME + 1) == "a"


def test_a_server_returns_when_its_backend_needs_it():
    site = site_that_has_ejected_a(min_backends=3)
    site.show("b", DOWN)
    site.run(5)
    assert site.changes == [Trigger.FAILS, Trigger.NEEDED]
    assert site.kept == {"a": Kept.NEEDED}


@pytest.mark.parametrize("affinity", Affinity)
def test_a_hung_server_is_ejected_before_any_timeout_and_sooner_at_its_retry(affinity):
    site = Site()
    site.rules = {"web": BackendRules(eject=Eject.FAILING, affinity=affinity)}
    site.latency = {"a": inf}
    assert site.run(SILENCE_TIME - 1) == ""
    assert site.run(2) == "a"
    site.run(BACKOFF.initial + 1)
    assert site.changes == [Trigger.SERVES_NOTHING, Trigger.RETRY, Trigger.SERVES_NOTHING]


@pytest.mark.parametrize(("latency", "changes"), [(4, []), (8, [Trigger.SERVES_NOTHING, Trigger.RESPONDS])])
def test_a_slow_server_stays_or_returns_with_its_first_response(latency, changes):
    site = Site()
    site.latency = {"a": latency}
    site.run(60)
    assert site.changes == changes


def test_a_server_that_begins_to_serve_long_polls_is_not_ejected():
    site = Site()
    site.latency, site.cancelled = dict.fromkeys("abcd", 25), 0.3
    site.show("a", DOWN)
    site.run(40)
    site.show("a", UP)
    site.run(40)
    assert site.changes == []


def test_long_polls_that_wait_on_all_servers_are_no_pile_up():
    site = Site()
    site.latency = {"a": 12}
    site.run(1)
    site.latency = dict.fromkeys("abcd", 12)
    site.run(20)
    assert site.changes == []


@pytest.mark.parametrize("phase", [Phase.CHECKING, Phase.FAILED])
def test_only_ejections_use_up_the_limit(phase):
    site = Site(6)
    site.hold("b", phase)
    site.errors = {"a": 1}
    assert site.run(3) == "a"
    site.errors["c"] = 1
    assert len(site.run(6)) == 1
    assert list(site.kept.values()) == [Kept.LIMIT]


def test_two_servers_that_break_one_after_the_other_are_both_ejected():
    site = site_that_has_ejected_a(count=8, rate=400)
    site.errors["b"] = 1
    assert site.run(5) == "ab"


def test_a_deploy_that_waits_for_its_turn_does_not_end_an_ejection():
    site = site_that_has_ejected_a()
    site.hold("a", Phase.CLAIMING)
    site.run(2)
    assert site.changes == [Trigger.FAILS]


@pytest.mark.parametrize(
    "change",
    [
        lambda site: site.hold("a", Phase.CHECKING),
        lambda site: site.hold("a", Phase.DRAINING, kind=Kind.DRAIN),
        lambda site: site.show("a", DOWN),
        lambda site: site.rules.clear(),
        lambda site: site.rules.update(web=BackendRules()),
    ],
)
def test_a_deploy_a_drain_a_failed_check_and_the_setting_end_an_ejection(change):
    site = site_that_has_ejected_a()
    change(site)
    assert site.run(0.2) == ""
    assert site.changes[-1] is Trigger.SUPERSEDED


def test_a_server_of_the_operator_is_a_peer_but_is_never_ejected():
    site = Site(1)
    site.views[ServerName("web", "own")] = UP
    site.errors = {"own": 1}
    assert site.run(3) == ""
    site.errors = {"a": 1}
    assert site.run(3) == "a"


@settings(max_examples=25)
@given(st.lists(st.sampled_from([0, 0.5, 1]), min_size=1, max_size=8), st.integers(1, 8), st.integers(1, 4))
def test_only_failing_servers_are_ejected_and_only_within_the_limits(errors, limit, minimum):
    site = Site(len(errors), max_unavailable=str(limit), min_backends=minimum)
    site.errors = dict(zip("abcdefgh", errors, strict=False))
    for _ in range(75):
        ejected = site.run(0.2)
        assert all(site.errors[name] for name in ejected)
        assert len(ejected) <= max(0, min(limit, len(errors) // 2, len(errors) - minimum))


def test_with_sessions_a_retry_is_short_if_the_server_still_serves_nothing():
    site = Site()
    site.rules = {"web": BackendRules(eject=Eject.FAILING, affinity=Affinity.SESSION)}
    site.errors = {"a": 1}
    site.run(SILENCE_TIME + BACKOFF.initial + 2)
    assert site.changes == [Trigger.FAILS, Trigger.RETRY, Trigger.FAILS]


def test_occasional_pauses_of_the_peers_interrupt_an_ejection_only_briefly():
    site = site_that_has_ejected_a()
    for _ in range(4):
        site.latency = dict.fromkeys("bcd", 0.3)
        site.run(12)
        site.latency = dict.fromkeys("bcd", 1.8)
        site.run(2)
        site.latency = {}
        assert site.run(3) == "a"
    assert site.changes.count(Trigger.OVERLOAD) == 4


@pytest.mark.parametrize(("rate", "share"), [(10, 1), (100, 0.5)])
def test_a_server_that_worked_before_it_failed_gets_no_warm_up(rate, share):
    site = Site(rate=rate)
    site.errors = {"a": share}
    site.run(20)
    assert site.changes[:2] == [Trigger.FAILS, Trigger.RETRY]


def test_half_of_the_servers_stay_in_rotation():
    site = Site(3, max_unavailable="3")
    site.errors = {"a": 1, "b": 1}
    assert len(site.run(9)) == 1
    assert list(site.kept.values()) == [Kept.NEEDED]


def test_an_ejection_needs_peers_that_serve():
    site = Site()
    site.errors, site.latency = {"a": 1}, dict.fromkeys("bcd", inf)
    site.run(4)
    assert site.changes == []


def test_a_retry_fails_only_a_few_requests():
    site = site_that_has_ejected_a()
    before = site.failed
    site.run(BACKOFF.initial + 2)
    assert site.failed - before == 5


def test_a_slow_start_does_not_hide_a_later_overload():
    site = Site()
    for latency, seconds in (4, 5), (0.3, 45), (4, 5):
        site.latency = dict.fromkeys("abcd", latency)
        site.run(seconds)
    assert "web" in site.judge.report.overloaded


def test_a_slow_server_that_pauses_again_is_not_ejected_again():
    site = Site()
    for _ in range(2):
        site.latency = {"a": 8}
        site.run(9)
        site.latency = {}
        site.run(10)
    assert site.changes == [Trigger.SERVES_NOTHING, Trigger.RESPONDS]


def test_one_burst_of_errors_on_the_peers_does_not_end_an_ejection():
    site = site_that_has_ejected_a()
    site.run(3)
    site.errors = dict.fromkeys("abcd", 1)
    assert site.run(0.2) == "a"
    assert site.run(0.2) == ""


def test_the_status_stops_calling_a_server_failing_once_its_errors_are_old():
    site = site_that_has_ejected_a()
    assert failing_servers(site.error_rates, site.views, site.now) == {ServerName("web", "a")}
    assert failing_servers(site.error_rates, site.views, site.now + WINDOW) == set()


@given_choices(12, fault=("errors", "latency"), then=("repaired", "peers fail", "peers queue"), count=(3, 4))
def test_ejection_begins_soon_and_lasts_only_while_it_helps(fault, then, count):
    site = Site(count)
    site.run(5)
    setattr(site, fault, {"a": 1 if fault == "errors" else inf})
    assert site.run(0.4 if fault == "errors" else 4.8) == ""
    assert site.run(1.2) == "a"
    site.latency = dict.fromkeys("bcd", 0.3)  # the first delay of a server counts as its usual delay
    assert site.run(2) == "a"
    site.errors = dict.fromkeys("abcd", 1) if then == "peers fail" else {}
    site.latency = dict.fromkeys("abcd", 3) if then == "peers queue" else {}
    assert site.run(5) == ("a" if then == "repaired" else "")
    if then == "repaired":
        assert site.run(3.2) == ""


@pytest.mark.parametrize(("weight", "kept"), [(1, {}), (20, {"a": Kept.NEEDED})])
def test_a_backlog_is_not_passed_on_to_a_canary(weight, kept):
    site = Site(2)
    site.show("a", site.views[ServerName("web", "a")], weight=weight)
    assert fall_behind(site, 6) == ("" if kept else "a")
    assert site.kept == kept


@pytest.mark.parametrize(("state", "ejected"), [(CheckState.REFUSED, ""), (CheckState.SLOW, "a")])
def test_only_a_server_that_has_restarted_may_warm_up_again(state, ejected):
    site = Site(2)
    running = site.views[ServerName("web", "a")]
    site.show("a", running, traffic=DOWN.traffic, check=Check(state))
    site.run(1)
    site.show("a", running)
    assert fall_behind(site, 6) == ejected


def test_a_new_server_that_was_ejected_gets_no_time_to_warm_up():
    site = Site(2)
    site.hold("a", Phase.CHECKING)
    site.run(1)
    site.errors = {"a": 1}
    assert site.run(2) == "a"
    site.errors = {}
    assert site.run(BACKOFF.initial) == ""
    assert fall_behind(site, 6) == "a"


def test_a_server_that_is_catching_up_is_not_ejected():
    site = Site(2)
    site.rules = {"web": BackendRules()}
    fall_behind(site, 8)
    assert site.kept == {"a": Kept.OFF}
    site.latency = {}
    site.run(1)
    site.rules = {"web": BackendRules(eject=Eject.FAILING)}
    assert site.run(2) == ""


def test_slow_uploads_that_one_server_has_received_together_are_no_backlog():
    site = Site(2, rate=1000)
    site.latency = {"a": 60}
    site.run(0.2)
    site.rate, site.latency = 10, {}
    site.run(20)
    assert site.changes == []
    assert not site.judge.report.backlogs


@pytest.mark.parametrize(
    ("rate", "seconds", "peer_errors"),
    [(100, 3, 0), (2, 14, 0), (100, 6, 1)],
    ids=["a short delay", "few requests", "a peer that fails"],
)
def test_no_backlog_is_reported_with(rate, seconds, peer_errors):
    site = Site(2, rate=rate)
    site.rules, site.errors = {"web": BackendRules()}, {"b": peer_errors}
    fall_behind(site, seconds)
    assert not site.judge.report.backlogs


def test_long_polls_that_have_ended_do_not_hide_a_later_backlog():
    site = Site(2)
    for rate, latency in (5000, 2), (100, 600):
        site.rate, site.latency = rate, {"a": latency}
        site.run(0.2)
    site.rate, site.latency = 100, {}
    site.run(5)
    assert fall_behind(site, 5) == "a"
