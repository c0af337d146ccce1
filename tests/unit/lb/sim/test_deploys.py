"""The invariants of ``gossip deploy`` hold on simulated sites, and each detects a broken mechanism."""

import pytest
from msgspec.structs import replace

from gossip.deploy.outcome import Result
from gossip.drain import turns
from gossip.sim.scenario import read_scenario
from lb.policy import last_servers
from lb.policy.holds import HeldServers
from lb.policy.reconciler import Reconciler
from lb.queries import turn_report
from lb.queries.server_judge import FreshCheck
from lb.sim.deploy_generator import HOST_FAULTS, generate_any, generate_deploys
from lb.sim.deploy_invariants import FRESH_CHECK, NO_DEADLOCK, NO_REQUEST
from lb.sim.recovery_invariant import RECOVERS
from lb.sim.rollout_invariants import NOT_WIDENED, WITHIN_LIMIT
from tests.unit.lb.sim.deploy_scenarios import site
from tests.unit.lb.sim.harness import play

SEEDS = (2, 5, 161)


def everywhere(release, flags=""):
    return [f"gossip-deploy n{number} {release} 3 0 {flags}" for number in (1, 2, 3)]


def outcomes(scenario):
    failure, fleet = play(scenario)
    assert failure is None, failure.detail
    return fleet.deploys.started_so_far


def reached(deploys, release):
    """Return the hosts on which the command of a release has run."""
    return {each.host_name for each in deploys if each.options.id.endswith(release) and each.outcome.changed}


def results(scenario):
    return [deploy.outcome.result for deploy in outcomes(scenario)]


@pytest.mark.parametrize("seed", SEEDS)
def test_invariants_hold_for_generated_deploys(seed):
    failure, fleet = play(generate_deploys(seed, 64))
    assert failure is None, failure.detail
    assert fleet.deploys.started_so_far


@pytest.mark.parametrize(
    ("seed", "duration"),
    [
        pytest.param(272, 10.0, id="the only server is DOWN at one of two load balancers"),
        pytest.param(647, 23.0, id="a sticky request awaits its retry"),
        pytest.param(1250, 28.0, id="a request outlasts the removal and return of its server"),
    ],
)
def test_no_request_reaches_a_command_without_a_warning(seed, duration):
    scenario = generate_deploys(seed, 64)
    acts = tuple(each for each in scenario.acts if each.at < duration)
    deploys = outcomes(replace(scenario, acts=acts, duration=duration))
    assert deploys[-1].command_started_at is not None


def test_a_third_of_the_seeds_are_deploy_scenarios_that_can_be_saved():
    scenarios = [generate_any(seed, 64) for seed in range(30)]
    assert sum("expect-deploys" in scenario.text() for scenario in scenarios) == 10
    assert [read_scenario(scenario.text()) for scenario in scenarios] == scenarios


def test_simultaneous_deploys_all_succeed():
    assert results(site(*everywhere("good"), "gossip-deploy n1 good 1 0", duration=40.0)) == [Result.OK] * 4


@pytest.mark.parametrize(
    ("release", "flags"), [("crash", ""), ("hang", ""), ("drops", "soak"), ("stalls", "soak")]
)
def test_a_bad_release_reaches_only_the_first_host(release, flags):
    assert results(site(*everywhere(release, flags), duration=40.0)) == [
        Result.UNHEALTHY,
        Result.CANCELLED,
        Result.CANCELLED,
    ]


@pytest.mark.parametrize(("flags", "reason"), [("", "no response"), ("unchecked", "health check: DOWN")])
def test_the_default_check_finds_a_hung_release_unless_it_is_turned_off(flags, reason):
    (deploy,) = outcomes(site(f"gossip-deploy n1 hang 0.02 0 {flags}", servers=1))
    assert reason in deploy.outcome.message


def test_a_crashing_release_reaches_one_host_through_a_runner_with_two_slots_that_retries():
    deploys = outcomes(site("rollout n1,n2,n3,n4 2 1 crash 1 0 as=v2", servers=4, duration=45.0))
    assert (len(deploys), reached(deploys, "v2")) == (8, {"n1"})


@pytest.mark.parametrize("release", ["errors", "dies"])
def test_a_release_that_fails_after_its_deploy_stops_without_a_soak(release):
    deploys = outcomes(site(f"rollout n1,n2,n3,n4 4 0 {release} 6 0 as=v2", servers=4))
    assert reached(deploys, "v2") == {"n1", "n2"}, "the second host starts before there is any evidence"


def test_a_rollback_replaces_the_waiting_deploys_and_starts_with_the_failed_host():
    rollback = (9.0, "rollout n3,n2,n1 3 0 good 1 0 as=v1")
    deploys = outcomes(site("rollout n1,n2,n3 3 0 crash 1 0 as=v2", rollback, duration=45.0))
    assert [each.outcome.result for each in deploys] == [
        Result.UNHEALTHY,
        *[Result.CANCELLED] * 2,
        *[Result.OK] * 3,
    ]
    assert min(deploys[3:], key=lambda each: each.command_started_at).host_name == "n1"


def test_cancel_and_a_closed_connection_end_the_waiting_deploys_but_not_the_command_that_has_started():
    interruptions = "close-output n1", "close-output n2", "gossip-cancel n0 web"
    commands = "rollout n1,n2,n3 3 0 good 6 0", *(f"in-phase running 1 {each}" for each in interruptions)
    assert results(site(*commands, duration=20.0)) == [Result.OK, Result.CANCELLED, Result.CANCELLED]


def test_a_deploy_survives_a_restart_of_its_agent():
    assert results(site("in-phase running 1 kill-agent @ 1", "gossip-deploy n1 good 5 0", duration=20.0)) == [
        Result.OK
    ]


def test_command_does_not_run_if_the_only_balancer_goes_absent_at_the_end_of_the_drain():
    scenario = site(
        "in-phase running 0 isolate @ 70", "gossip-deploy n1 good 1 0 patient", servers=2, duration=70.0
    )
    assert results(scenario) == [Result.NOT_STARTED]


@pytest.mark.parametrize("fault", HOST_FAULTS)
def test_a_host_that_fails_requests_is_ejected_and_returns_after_its_repair(fault):
    failure, fleet = play(site(f"fail-host n1 {fault} 12", duration=30.0))
    balancer = fleet.by_host["n0"]
    assert failure is None, failure.detail
    assert balancer.ejections
    assert not balancer.reconciler.draining


def rollout_in_outage(seconds, flags=""):
    return site((4.0, f"fail-database {seconds}"), *everywhere("errors", f"soak {flags}"), duration=35.0)


def last_host_fails_in_outage():
    return site((4.0, "fail-database 20"), "gossip-deploy n1 good 1 0 check", servers=1, duration=32.0)


@pytest.mark.parametrize("seconds", [4, 25])
@pytest.mark.parametrize("flags", ["", "check as=v2"])
def test_a_bad_release_reaches_one_host_during_a_database_outage(seconds, flags):
    assert len(reached(outcomes(rollout_in_outage(seconds, flags)), "")) == 1


def test_a_host_whose_deploy_failed_in_an_outage_serves_when_the_database_returns():
    assert results(last_host_fails_in_outage()) == [Result.UNHEALTHY]


@pytest.mark.parametrize("flags", ["", "as=v1"])
def test_a_fix_for_a_site_that_is_down_is_tried_on_one_host_and_then_runs_on_all_at_once(flags):
    crashes = [(3.0, f"kill-server n{number} 1000") for number in (1, 2, 3, 4)]
    deploys = outcomes(site(*crashes, f"rollout n1,n2,n3,n4 4 0 good 12 0 {flags}", servers=4, duration=45.0))
    first, *others = sorted(deploys, key=lambda each: each.command_started_at)
    assert first.command_ended_at < others[0].command_started_at
    assert others[-1].command_started_at < others[0].command_ended_at
    assert {each.outcome.result for each in deploys} == {Result.OK}


def test_recovery_invariant_fails_without_fallbacks(monkeypatch):
    monkeypatch.setattr(last_servers, "needs_fallbacks", lambda *_: False)
    assert play(last_host_fails_in_outage())[0].rule == RECOVERS


def test_shared_fault_invariant_fails_if_no_host_that_is_down_needs_a_turn(monkeypatch):
    monkeypatch.setattr(turn_report, "_is_repair", lambda _, host, *__: host.condition is turns.Condition.OUT)
    assert play(rollout_in_outage(4))[0].rule == NOT_WIDENED


def test_request_invariant_fails_if_held_servers_are_only_drained(monkeypatch):
    monkeypatch.setattr(Reconciler, "held", lambda _self, _now: HeldServers())
    assert play(site(*everywhere("good")))[0].rule == NO_REQUEST


def test_check_invariant_fails_if_an_old_result_is_believed(monkeypatch):
    monkeypatch.setattr(FreshCheck, "has_passed", lambda _self, server: server.health.is_up)
    assert play(site("gossip-deploy n1 hang 0.02 0 unchecked", servers=1))[0].rule == FRESH_CHECK


def test_limit_invariant_fails_if_every_turn_is_granted(monkeypatch):
    monkeypatch.setattr(turn_report, "turn", lambda *_: (turns.Turn.FREE, []))
    assert play(site(*everywhere("good")))[0].rule == WITHIN_LIMIT


def test_deadlock_invariant_fails_if_deploys_have_no_order(monkeypatch):
    def wait_for_all_others(deploy, others, _limit):
        rivals = [other for other in others if other != deploy]
        return (turns.Turn.TAKEN if rivals else turns.Turn.FREE), rivals

    monkeypatch.setattr(turn_report, "turn", wait_for_all_others)
    assert play(site(*everywhere("good")))[0].rule == NO_DEADLOCK
