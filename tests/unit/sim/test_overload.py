"""Agents that are starved of CPU extend their timeouts, send less, and suspect no healthy member."""

import pytest

from gossip.serf.config import SerfConfig
from gossip.serf.effects import MemberSuspected
from gossip.serf.members import MemberStatus
from gossip.sim.cpu import Machine
from gossip.sim.host import PauseMode
from gossip.swim import awareness
from gossip.swim.config import SwimConfig
from tests.unit.sim.harness import Cluster, Watcher, advance, agree, cluster_of, until

LAN = SerfConfig(swim=SwimConfig.lan())
SLOW = Machine(cores=1, wake=0.02, datagram=0.002, sent=0.002)
"""A machine that forty agents saturate as soon as any other program runs."""


def shared_machine_cluster(n, machine=SLOW):
    """Start a converged cluster of `n` agents on one shared machine."""
    cluster, watcher = Cluster(1, LAN), Watcher()
    cluster.share(machine)
    cluster.observers.append(watcher)
    hosts = [cluster.add(f"n{number}") for number in range(n)]
    for host in hosts:
        cluster.boot(host)
    cluster.make_converged(hosts)
    return cluster, watcher


def suspicions(watcher):
    return [effect for _, effect in watcher.told_effects if isinstance(effect, MemberSuspected)]


def compete(cluster, seconds, programs=100):
    """Start `programs` CPU-bound programs that need `seconds` of CPU time in total."""
    for _ in range(programs):
        cluster.driver.processor.compute(seconds / programs)


def test_no_member_is_suspected_under_cpu_contention():
    cluster, watcher = shared_machine_cluster(40)
    advance(cluster, 10)
    compete(cluster, 60)
    advance(cluster, 120)
    assert suspicions(watcher) == []


def test_members_are_suspected_if_timer_lag_does_not_extend_timeouts(monkeypatch):
    monkeypatch.setattr(awareness, "LAG_MULTIPLIER", 0.0)
    cluster, watcher = shared_machine_cluster(40)
    advance(cluster, 10)
    compete(cluster, 60)
    advance(cluster, 20)
    assert len(suspicions(watcher)) > 10


def test_agents_with_lagging_timers_send_fewer_packets():
    cluster, _ = shared_machine_cluster(40)
    advance(cluster, 20)
    calm = cluster.driver.packets
    compete(cluster, 60)
    advance(cluster, 20)
    before = cluster.driver.packets
    advance(cluster, 20)
    assert cluster.driver.packets - before < 0.75 * calm


def test_crash_is_detected_under_cpu_contention():
    cluster, _ = shared_machine_cluster(40)
    compete(cluster, 600)
    advance(cluster, 10)
    cluster.crash(cluster.hosts["n7"])
    until(cluster, lambda: cluster.hosts["n1"].node.member("n7").status is MemberStatus.FAILED, within=120)


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("pauses", [[2], [15], [600], [15, 15, 15]])
def test_crash_soon_after_a_pause_of_all_members_is_detected_in_the_usual_time(pauses, seed):
    cluster = cluster_of(5, LAN, seed=seed)
    for seconds in pauses:
        for host in cluster.up():
            cluster.stall(host, PauseMode.ALL)
        advance(cluster, seconds)
        for host in cluster.up():
            cluster.resume(host)
        advance(cluster, 3)
    cluster.crash(cluster.hosts["n1"], machine=True)
    until(cluster, lambda: agree(cluster, MemberStatus.FAILED, "n1"), within=10)


@pytest.mark.parametrize("seconds", [0.0, 0.01])
def test_many_agents_starting_at_once_converge_without_a_suspicion(seconds):
    cluster, watcher = Cluster(1, LAN), Watcher()
    cluster.retry_interval = 1.0
    cluster.share(Machine(cores=2, wake=0.004, datagram=0.002, sent=0.002, row=0.0003))
    cluster.observers.append(watcher)
    hosts = [cluster.add(f"n{number}") for number in range(60)]

    def start(host):
        cluster.boot(host)
        cluster.rejoin(host)

    for number, host in enumerate(hosts):
        cluster.set_seeds(host, ["n0"] if number else [])
        cluster.schedule.at(
            number * seconds, lambda host=host: cluster.driver.processor.compute(0.2, lambda: start(host))
        )
    until(
        cluster,
        lambda: all(host.node and host.node.count_alive() == 60 for host in hosts),
        within=60,
        step=1.0,
    )
    assert suspicions(watcher) == []
