"""A lost address and a step of the wall clock reach the simulated agent."""

import pytest

from gossip.serf.members import MemberStatus
from gossip.sim.actions import LoseAddress, StepWallClock
from gossip.sim.executor import ActionExecutor
from gossip.sim.scenario import Scenario
from gossip.system.addresses import MAX_CHECKS_WITHOUT_ADDRESS, WATCH_INTERVAL
from tests.unit.sim.harness import advance, agree, cluster_of, statuses, until

TIMEOUT = MAX_CHECKS_WITHOUT_ADDRESS * WATCH_INTERVAL


def cluster_after(*actions):
    cluster = cluster_of(3)
    for action in actions:
        ActionExecutor(cluster, Scenario(nodes=3)).perform(action)
    return cluster


@pytest.mark.parametrize(("outage", "starts"), [(TIMEOUT / 2, 1), (TIMEOUT * 2, 2)])
def test_agent_is_restarted_only_after_a_long_time_without_its_address(outage, starts):
    cluster = cluster_after(LoseAddress(node="n2", lasts=outage))
    advance(cluster, outage + TIMEOUT)
    until(cluster, lambda: agree(cluster, MemberStatus.ALIVE, "n2"), within=120)
    assert cluster.hosts["n2"].life == starts
    assert cluster.hosts["n0"].node.member("n2").address == cluster.hosts["n2"].address


def test_host_without_its_address_is_unreachable():
    cluster = cluster_after(LoseAddress(node="n2", lasts=60))
    until(cluster, lambda: statuses(cluster, "n0")["n2"] is MemberStatus.FAILED, within=50)


def test_lost_address_does_not_restart_an_agent_that_has_crashed():
    cluster = cluster_after(LoseAddress(node="n2", lasts=TIMEOUT * 2))
    cluster.crash(cluster.hosts["n2"])
    advance(cluster, TIMEOUT * 2)
    assert cluster.hosts["n2"].node is None


@pytest.mark.parametrize(("steps", "expected"), [((500, -200), 301), ((-500,), 1)])
def test_next_agent_takes_its_incarnation_from_the_stepped_clock(steps, expected):
    cluster = cluster_after(*(StepWallClock(nodes=("n1..n2",), seconds=step) for step in steps))
    cluster.restart(cluster.hosts["n0"])
    cluster.restart(cluster.hosts["n1"])
    cluster.move(cluster.hosts["n2"])
    own_rows = [host.node.local_state(join=False).nodes[0] for host in cluster.up()]
    assert [row.incarnation for row in own_rows] == [1, expected, expected]
