"""How the server list changes under cluster faults, with real gossip nodes and the real policy."""

import pytest

from gossip.cli.simulator.report import report
from gossip.sim.actions import Crash, LeaveCluster, Link, MassRestart, OperatorCommand, Partition, Restart
from gossip.sim.network import Conditions
from gossip.sim.observer import Observer
from gossip.sim.run import ScenarioRun
from gossip.sim.scenario import Scenario
from lb.sim.fleet import BalancerFleet
from lb.sim.roles import BACKEND, BALANCER

pytestmark = pytest.mark.system

AT = 20.0
"""Seconds after the start by which all servers are configured."""


class States(Observer):
    """The load balancer's state, sampled once a second."""

    def __init__(self, balancers):
        self.at = {}
        self.members_at = {}
        self._balancers = balancers

    def ticked(self, now):
        reconciler = self._balancers.by_host["n0"].reconciler
        if reconciler is not None:
            self.at[now] = str(reconciler.state)
            self.members_at[now] = {server.member for server in reconciler.plan.servers}

    def between(self, start, end):
        return {state for at, state in self.at.items() if start <= at <= end}


class SimulatedSite:
    """A cluster with the load balancer n0, then `webs` servers, then `others` members without a server."""

    def __init__(self, webs, *acts, others=0, lasts=120.0, has_outages=False, **rest):
        tags = {"n0": BALANCER} | {f"n{i}": BACKEND for i in range(1, webs + 1)}
        nodes = 1 + webs + others
        scenario = Scenario(nodes=nodes, start="agreed", duration=AT + lasts, tags=tags, acts=acts, **rest)
        trial = ScenarioRun(scenario)
        self.balancers = BalancerFleet(trial.cluster)
        self.states = States(self.balancers)
        trial.cluster.observers.extend((self.balancers, self.states))
        outcome = trial.run()
        assert outcome.failure is None, report(outcome)
        assert has_outages or self.history.undone == set()
        assert self.history.emptied == 0

    @property
    def history(self):
        return self.balancers.by_host["n0"].history

    @property
    def swaps(self):
        """Each change after the fault: the seconds since the fault, and the number of servers left."""
        return [(swap.at - AT, swap.size) for swap in self.history.swaps if swap.at >= AT]


def names(first, last):
    return tuple(f"n{i}" for i in range(first, last + 1))


@pytest.mark.parametrize("webs", [2, 3, 8])
def test_vanished_host_is_removed_within_eight_seconds(webs):
    ((at, _),) = SimulatedSite(webs, Crash(at=AT, node="n1", machine=True), lasts=20.0).swaps
    assert at <= 8.0


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(1, 8))])
def test_ten_minutes_of_replacement_leave_no_dead_server_and_blame_no_network(seed):
    acts = []
    for number in range(1, 121):
        how = "stop" if number % 3 else "kill"
        reused = f"n{number - seed}" if number > seed and number % 2 else ""
        acts.append(
            OperatorCommand(at=AT + 5 * number, what=f"succeed n{number} n{number + 6} {how} {reused}")
        )
    site = SimulatedSite(6, *acts, lasts=620.0, seed=seed)
    for number, act in enumerate(acts, 1):
        assert f"n{number}" not in site.states.members_at[act.at + 15]
    assert not [state for state in site.states.at.values() if "minority" in state or "isolated" in state]


def test_killed_server_is_removed_within_eight_seconds_in_one_change():
    for seed in range(5):
        ((at, size),) = SimulatedSite(3, Crash(at=AT, node="n3"), seed=seed).swaps
        assert (at <= 8.0, size) == (True, 2)


def test_the_only_server_stays_when_it_is_killed():
    site = SimulatedSite(1, Crash(at=AT, node="n1"))
    assert site.swaps == []
    assert site.states.at[AT + 100.0] == "held(minority)"


def test_both_servers_stay_when_both_are_killed():
    site = SimulatedSite(2, Crash(at=AT, node="n1"), Crash(at=AT, node="n2"))
    assert site.swaps == []
    assert site.states.at[AT + 100.0] == "held(minority)"


def test_a_server_that_crashes_six_times_in_a_minute_is_back_each_time_as_soon_as_it_runs():
    acts = []
    for cycle in range(6):
        acts += [Crash(at=AT + 10.0 * cycle, node="n3"), Restart(at=AT + 10.0 * cycle + 8.0, node="n3")]
    swaps = SimulatedSite(5, *acts, seeds=2, lasts=400.0).swaps
    assert [size for _, size in swaps] == [4, 5] * 6
    assert [at for at, size in swaps if size == 5] == pytest.approx(
        [8.0 + 10.0 * i for i in range(6)], abs=1.0
    )


def test_a_mass_restart_of_twenty_makes_two_changes_at_most():
    site = SimulatedSite(20, MassRestart(at=AT, nodes=names(1, 20), within=3.0), seeds=3)
    assert len(site.swaps) <= 2
    assert site.balancers.by_host["n0"].reconciler.plan.servers[19:]


def test_a_balancer_that_no_datagram_reaches_keeps_all_servers_and_recovers():
    deaf = Link(
        at=AT, lasts=600.0, sources=("n0",), both_ways=True, conditions=Conditions(loss=1.0, only="udp")
    )
    site = SimulatedSite(4, deaf, lasts=700.0)
    assert site.swaps == []
    assert "degraded(isolated)" in site.states.between(AT, AT + 31.0)
    assert site.states.between(AT + 645.0, AT + 700.0) == {"observing"}


def test_scaling_down_by_leaves_is_not_held():
    acts = [LeaveCluster(at=AT + i / 10, node=name) for i, name in enumerate(names(1, 8))]
    site = SimulatedSite(10, *acts)
    assert site.swaps[-1][1] == 2
    assert site.swaps[-1][0] < 10.0
    assert not any("held" in state for state in site.states.between(AT, AT + 120.0))


def test_a_restarted_balancer_still_treats_a_failed_server_as_failed():
    acts = (Crash(at=AT, node="n4"), Crash(at=AT + 1.0, node="n0"), Restart(at=AT + 12.0, node="n0"))
    site = SimulatedSite(4, *acts, seeds=2)
    assert [size for _, size in site.swaps] == [3]


def test_four_killed_servers_of_ten_are_removed_within_twelve_seconds_in_fewer_changes():
    site = SimulatedSite(10, *(Crash(at=AT, node=name) for name in names(1, 4)))
    at, size = site.swaps[-1]
    assert (at <= 12.0, size) == (True, 6)
    assert len(site.swaps) < 4


@pytest.mark.parametrize("webs_there", [0, 3])
def test_balancer_in_the_minority_removes_no_server(webs_there):
    there = ("n0", *names(1, webs_there), "n11", "n12")
    site = SimulatedSite(10, Partition(at=AT, one=there, lasts=240.0), others=4, lasts=400.0)
    assert site.swaps == []
    assert site.states.at[AT + 100.0].startswith("held(")
    assert site.states.at[AT + 399.0] == "observing"


def test_servers_that_receive_nothing_for_twenty_seconds_out_of_forty_are_back_within_two_seconds():
    lost = Conditions(loss=1.0)
    acts = [Link(at=AT + 40.0 * i, lasts=20.0, targets=names(1, 3), conditions=lost) for i in range(3)]
    site = SimulatedSite(10, *acts, has_outages=True)
    for at, members in site.states.members_at.items():
        is_in_outage = (at - AT) % 40.0 < 22.0
        assert at < AT or members >= set(names(4 if is_in_outage else 1, 10))


@pytest.mark.parametrize(
    ("sources", "targets"), [(("n0",), names(1, 3)), (names(1, 3), ("n0",)), (("*",), ("n0",))]
)
def test_one_way_link_removes_no_server(sources, targets):
    link = Link(at=AT, sources=sources, targets=targets, conditions=Conditions(loss=1.0))
    assert SimulatedSite(10, link, lasts=60.0).swaps == []


def test_servers_that_lose_most_packets_stay():
    lossy = Link(at=AT, sources=names(1, 3), both_ways=True, conditions=Conditions(loss=0.8))
    assert SimulatedSite(10, lossy).swaps == []


def test_two_balancers_have_the_same_servers():
    acts = tuple(Crash(at=AT, node=name) for name in names(1, 4))
    tags = {"n0": BALANCER, "n11": BALANCER} | dict.fromkeys(names(1, 10), BACKEND)
    trial = ScenarioRun(Scenario(nodes=12, start="agreed", duration=AT + 120.0, tags=tags, acts=acts))
    balancers = BalancerFleet(trial.cluster)
    trial.cluster.observers.append(balancers)
    assert trial.run().failure is None
    histories = [balancers.by_host[name].history for name in ("n0", "n11")]
    one, other = ([swap.changes for swap in history.swaps] for history in histories)
    assert one == other
