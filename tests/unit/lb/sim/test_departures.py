"""The swarm judges a departure by what clients receive, so it notices a leave that protects nothing."""

from math import inf
from pathlib import Path

import pytest
from msgspec.structs import replace

from gossip.drain import leave
from gossip.drain.protocol import NOT_MINE
from gossip.errors import ConfigError
from gossip.sim.scenario import Scenario, read_scenario
from lb.policy.server_set import ServerSet
from lb.queries.leaves import Leave
from lb.sim.availability import AVAILABILITY
from lb.sim.balancer import SimulatedBalancer
from lb.sim.change_invariants import LAST_SERVER
from lb.sim.deploy_generator import generate_any
from lb.sim.roles import BALANCER, COOKIE, WAIT_FOR_SERVER, Cookie, cast, cookie_of
from lb.sim.routing import RIGHT_SERVICE
from tests.unit.lb.sim import deploy_scenarios
from tests.unit.lb.sim.harness import play, without_wait

SCENARIOS = Path(__file__).with_name("scenarios")
SEEDS = range(100)
FOUND = (27, 274, 340, 661, 799, 1125, 1206, 2164, 2865, 3024, 3294)
"""Seeds of the swarm that once showed a mistake of the policy or of the model."""


def never_ask(monkeypatch):
    monkeypatch.setattr(leave.LeaveProgress, "due_query", lambda self, _now: self.pending.clear())


def answer_not_mine(monkeypatch):
    monkeypatch.setattr(Leave, "is_final", lambda *_: True)
    monkeypatch.setattr(Leave, "response", lambda *_: NOT_MINE)


def reopen_after_the_leave(monkeypatch):
    monkeypatch.setattr(ServerSet, "departed", lambda *_: frozenset())


def trust_old_confirmations(monkeypatch):
    monkeypatch.setattr(leave, "RELEASE_TIME", inf)


def demand_a_second_redispatch(monkeypatch):
    monkeypatch.setattr("lb.sim.availability._has_met_two_dead_servers", lambda *_: False)


def count_withdrawn_containers(monkeypatch):
    monkeypatch.setattr(SimulatedBalancer, "_is_withdrawn", lambda *_: False)


def only_drain_removed_servers(monkeypatch):
    monkeypatch.setattr("lb.policy.misrouting_servers.CLOSE_TIME", 0.0)


def check_planted_bug(scenarios, plant, rule, monkeypatch):
    """Check that one of `scenarios` violates `rule` with the bug, and passes without it."""
    plant(monkeypatch)
    scenario, failure = next((each, failure) for each in scenarios if (failure := play(each)[0]))
    assert failure.rule == rule
    monkeypatch.undo()
    assert play(scenario)[0] is None


def settings_of(scenario):
    """Return the kind of `scenario`, its cookie, and whether it sets `wait_for_server`."""
    tags = scenario.tags["n0"]
    return scenario.name.split()[0], cookie_of(tags), tags[WAIT_FOR_SERVER] not in ("", "0s")


def test_swarm_combines_each_cookie_with_waiting_in_both_kinds_of_scenario():
    scenarios = [generate_any(seed, 64) for seed in SEEDS]
    assert len(set(map(settings_of, scenarios))) == 2 * len(Cookie) * 2
    assert all(read_scenario(each.text()) == each for each in scenarios)


@pytest.mark.system
@pytest.mark.parametrize("seed", FOUND)
def test_seed_that_once_failed_passes(seed):
    assert play(generate_any(seed, 64))[0] is None


def test_scenario_without_the_cookie_tag_is_sticky_only_if_it_has_deploys():
    assert cookie_of(BALANCER) is Cookie.NONE
    assert cookie_of(BALANCER | {"lb_drain": "4"}) is Cookie.STICKY


def test_unknown_cookie_is_rejected_before_the_run():
    with pytest.raises(ConfigError, match="'stiky': use one of none, sticky, page"):
        cast(Scenario(tags={"n0": BALANCER | {COOKIE: "stiky"}}))


def test_idle_site_skips_to_its_last_actions_once_its_deploy_has_ended():
    commands = "end-when-idle 2", "gossip-deploy n1 good 8 0 as=v2", (1000.0, "expect-reached v2 0")
    failure, fleet = play(deploy_scenarios.site(*commands, servers=2, duration=1000.0))
    assert not fleet.deploys.started_so_far[0].is_running
    assert failure.at < 30


@pytest.mark.parametrize(
    ("plant", "cookie"),
    [
        (never_ask, Cookie.NONE),
        (answer_not_mine, Cookie.NONE),
        (reopen_after_the_leave, Cookie.PAGE),
    ],
)
def test_swarm_finds_a_planted_bug_within_100_seeds(plant, cookie, monkeypatch):
    scenarios = (generate_any(seed, 64) for seed in SEEDS)
    sites = (each for each in scenarios if settings_of(each) == ("site", cookie, False))
    check_planted_bug(map(without_wait, sites), plant, AVAILABILITY, monkeypatch)


@pytest.mark.parametrize(
    ("name", "plant", "rule"),
    [
        ("confirmed-server-is-needed-again", trust_old_confirmations, AVAILABILITY),
        ("sticky-request-meets-two-dead-servers", demand_a_second_redispatch, AVAILABILITY),
        ("sticky-request-meets-a-dead-and-a-cut-off-server", demand_a_second_redispatch, AVAILABILITY),
        ("cookie-names-a-replaced-container", only_drain_removed_servers, RIGHT_SERVICE),
        ("container-restarts-while-its-agent-leaves", count_withdrawn_containers, LAST_SERVER),
    ],
)
def test_stored_scenario_passes_only_with_its_correction(name, plant, rule, monkeypatch):
    scenario = read_scenario((SCENARIOS / f"{name}.toml").read_text())
    # The faults are over by then. Whether a request meets them depends on the seed.
    runs = (replace(scenario, duration=20.0, seed=scenario.seed + offset) for offset in SEEDS)
    check_planted_bug(runs, plant, rule, monkeypatch)
