"""After wrong wall clocks, lost addresses and restarts, every member returns to rotation."""

from random import Random

import pytest

from gossip.cli.simulator.report import report
from gossip.serf.members import MemberStatus
from gossip.sim.actions import LoseAddress, OperatorCommand, SetTags, StepWallClock
from gossip.sim.observer import Observer
from gossip.sim.run import ScenarioRun
from gossip.sim.scenario import Scenario, read_scenario
from lb.policy.view import Traffic
from lb.sim.fleet import BalancerFleet
from lb.sim.roles import BACKEND, BALANCER, OUTLIVES

DAY = 86_400
FAULTS_END = 40.0
RECOVERY_TIME = 20.0
"""Seconds after the last fault."""
SERVER = BACKEND | OUTLIVES


def scenario(seed):
    """Return a site whose last fault ends at `FAULTS_END`. Its clocks stay wrong."""
    rng = Random(seed)
    names = [f"n{number}" for number in range(rng.randint(3, 7))]

    def some_hosts():
        return tuple(rng.sample(names, rng.choice([1, 2, len(names)])))

    acts = []
    for ends in (rng.uniform(20.0, 30.0), FAULTS_END):
        seconds = rng.choice([-1, 1]) * rng.choice([3600, 3 * DAY, rng.randrange(365 * DAY), 365 * DAY])
        acts.append(StepWallClock(at=ends - 15.0, nodes=some_hosts(), seconds=seconds))
        faults = rng.choice([["address"], ["restart"], ["address", "restart"]])
        if "address" in faults:
            lasts = rng.uniform(1.0, 15.0)
            acts += [LoseAddress(at=ends - lasts, node=name, lasts=lasts) for name in some_hosts()]
        if "restart" in faults:
            verb, down = rng.choice(["kill-agent", "restart-agent"]), rng.uniform(0.1, 8.0)
            acts += [OperatorCommand(at=ends - down, what=f"{verb} {name} {down}") for name in some_hosts()]
    # A member whose new run is rejected can look alive, but its next change would never arrive.
    acts += [SetTags(at=FAULTS_END + 0.1, node=name, tags=SERVER | {"new": "1"}) for name in names[1:]]
    return Scenario(
        seed=seed,
        nodes=len(names),
        start="agreed",
        unix_time=1_800_000_000,
        duration=FAULTS_END + RECOVERY_TIME,
        tags=dict.fromkeys(names, SERVER) | {"n0": BALANCER},
        acts=tuple(acts),
    )


class Recovery(Observer):
    """Notes since when the load balancer has had every member's current tags, and its server in rotation."""

    def __init__(self, cluster, fleet):
        self.since = 0.0
        self._cluster, self._fleet = cluster, fleet

    def ticked(self, now):
        if not self._is_whole(now):
            self.since = now + 1.0

    def _is_whole(self, now):
        balancer, *servers = self._cluster.hosts.values()
        view = self._fleet.by_host["n0"].haproxy.view(now)
        if view is None or len(self._cluster.up()) <= len(servers):
            return False
        alive = {
            each.name: each.tags for each in balancer.node.members() if each.status is MemberStatus.ALIVE
        }
        in_rotation = sum(each.traffic is Traffic.ACTIVE for each in view.servers.values())
        return in_rotation == len(servers) and all(alive.get(host.name) == host.node.tags for host in servers)


def recovery_time(scenario):
    trial = ScenarioRun(scenario)
    fleet = BalancerFleet(trial.cluster)
    recovery = Recovery(trial.cluster, fleet)
    trial.cluster.observers.extend((fleet, recovery))
    outcome = trial.run()
    assert outcome.failure is None, report(outcome)
    last_start = max(host.up_since for host in trial.cluster.up())  # a graceful restart can end late
    assert recovery.since < outcome.ended
    return max(0.0, recovery.since - max(FAULTS_END, last_start))


@pytest.mark.parametrize("seeds", [range(5), pytest.param(range(5, 300), marks=pytest.mark.soak)])
def test_every_member_is_back_in_rotation_in_time(seeds):
    assert [seed for seed in seeds if recovery_time(scenario(seed)) > RECOVERY_TIME] == []


def test_both_faults_can_be_written_in_a_scenario_file():
    assert read_scenario(scenario(0).text()) == scenario(0)
