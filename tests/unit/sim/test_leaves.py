"""The checker for graceful leaves reports real violations and raises no false alarms."""

import pytest

from gossip.serf.effects import MemberFailed, PushPullReceived
from gossip.serf.members import MemberStatus
from gossip.sim.actions import LeaveCluster
from gossip.sim.cluster import Cluster
from gossip.sim.executor import ActionExecutor
from gossip.sim.host import PauseMode, StopReason
from gossip.sim.invariants.leave import LeaveChecker
from gossip.sim.network import Conditions, NetworkFault
from gossip.sim.scenario import Scenario
from gossip.swim.evidence import Evidence
from tests.unit.sim.harness import breaks

NAMES = ("n0", "n1", "n2")
LEAVING_MEMBER = "n1"


def watched_cluster() -> tuple[Cluster, LeaveChecker]:
    cluster = Cluster(1, Scenario(profile="local").config())
    leaves = LeaveChecker(cluster)
    cluster.observers.append(leaves)
    hosts = [cluster.add(name) for name in NAMES]
    for host in hosts:
        cluster.boot(host)
    cluster.make_converged(hosts)
    cluster.run(10.0)
    return cluster, leaves


def leave(cluster: Cluster, drain: float) -> None:
    ActionExecutor(cluster, Scenario(nodes=3)).perform(LeaveCluster(node=LEAVING_MEMBER, drain=drain))


def status(cluster: Cluster, observer: str) -> MemberStatus:
    return cluster.hosts[observer].node.member(LEAVING_MEMBER).status


def report_failure(
    cluster: Cluster, leaves: LeaveChecker, reporter: str = "n0", suspected_at: float | None = None
) -> None:
    """Make n0 report that the leaving member has failed."""
    host = cluster.hosts["n0"]
    since = cluster.now if suspected_at is None else suspected_at
    evidence = Evidence(reporter, reporter, (), since)
    leaves.told(host, [MemberFailed(host.node.member(LEAVING_MEMBER), evidence)], cluster.now)


def test_member_drains_before_its_leave_broadcast():
    cluster, _ = watched_cluster()
    leave(cluster, 30.0)
    cluster.run(39.0)
    assert cluster.hosts[LEAVING_MEMBER].node.status is MemberStatus.LEAVING
    cluster.run(50.0)
    assert cluster.hosts[LEAVING_MEMBER].stop_reason is StopReason.LEFT
    assert {status(cluster, name) for name in ("n0", "n2")} == {MemberStatus.LEFT}


def test_a_second_leave_does_not_change_the_drain():
    cluster, _ = watched_cluster()
    leave(cluster, 30.0)
    leave(cluster, 0.0)
    cluster.run(39.0)
    assert cluster.hosts[LEAVING_MEMBER].node is not None


def test_member_paused_at_the_end_of_its_drain_finishes_leaving_after_it_resumes():
    cluster, _ = watched_cluster()
    leave(cluster, 5.0)
    cluster.run(14.0)
    cluster.stall(cluster.hosts[LEAVING_MEMBER], PauseMode.IO)
    cluster.run(17.0)
    assert cluster.hosts[LEAVING_MEMBER].node.status is MemberStatus.LEAVING
    cluster.resume(cluster.hosts[LEAVING_MEMBER])
    cluster.run(30.0)
    assert cluster.hosts[LEAVING_MEMBER].stop_reason is StopReason.LEFT


def test_restart_during_a_drain_cancels_the_leave_broadcast():
    cluster, _ = watched_cluster()
    leave(cluster, 5.0)
    cluster.run(13.0)
    cluster.restart(cluster.hosts[LEAVING_MEMBER], rejoin=False)
    cluster.run(30.0)
    assert cluster.hosts[LEAVING_MEMBER].node.status is MemberStatus.ALIVE


def test_new_member_is_checked_and_sees_the_drain():
    cluster, leaves = watched_cluster()
    leave(cluster, 120.0)
    cluster.run(60.0)
    new_member = cluster.add("n3")
    cluster.set_seeds(new_member, ["n0"])
    cluster.boot(new_member)
    cluster.rejoin(new_member)
    cluster.run(61.0)
    assert status(cluster, "n3") is MemberStatus.LEAVING
    assert leaves.new_members_checked == 1


@pytest.mark.parametrize("held", [MemberStatus.ALIVE, MemberStatus.LEAVING])
def test_detects_new_member_that_lists_a_leaving_member_as_alive(held):
    cluster, leaves = watched_cluster()
    leave(cluster, 120.0)
    cluster.run(60.0)
    host = cluster.hosts["n0"]
    rows = cluster.hosts["n2"].node.local_state(join=True).nodes
    host.node.member(LEAVING_MEMBER).status = held
    if held is MemberStatus.LEAVING:
        leaves.told(host, [PushPullReceived(rows, (), initiated=True)], cluster.now)
        return
    leaves.told(host, [PushPullReceived((), (), initiated=True)], cluster.now)
    with breaks("a new member sees which members are leaving"):
        leaves.told(host, [PushPullReceived(rows, (), initiated=True)], cluster.now)


def test_new_members_are_not_checked_until_all_nodes_know_of_the_drain():
    cluster, leaves = watched_cluster()
    leave(cluster, 120.0)
    cluster.run(60.0)
    host = cluster.hosts["n0"]
    host.node.member(LEAVING_MEMBER).status = MemberStatus.ALIVE
    leaves.ticked(cluster.now)
    rows = cluster.hosts["n2"].node.local_state(join=True).nodes
    leaves.told(host, [PushPullReceived(rows, (), initiated=True)], cluster.now)


def test_detects_failure_reported_after_the_leave_broadcast():
    cluster, leaves = watched_cluster()
    leave(cluster, 0.0)
    cluster.run(20.0)
    with breaks("a graceful leave is not reported as a failure"):
        report_failure(cluster, leaves)


@pytest.mark.parametrize(
    ("reporter", "suspected_at"),
    [("n2", None), ("n0", 5.0)],
)
def test_failure_reported_by_another_node_or_suspected_before_the_leave_is_accepted(reporter, suspected_at):
    cluster, leaves = watched_cluster()
    leave(cluster, 0.0)
    cluster.run(20.0)
    report_failure(cluster, leaves, reporter, suspected_at)


def test_detects_leave_broadcast_treated_as_a_failure():
    cluster, leaves = watched_cluster()
    with breaks("a graceful leave is not reported as a failure"):
        report_failure(cluster, leaves, LEAVING_MEMBER)


def test_failure_without_a_leave_broadcast_is_accepted():
    cluster, leaves = watched_cluster()
    report_failure(cluster, leaves)


def test_failure_is_accepted_if_no_running_node_knew_of_the_leave():
    cluster, leaves = watched_cluster()
    leave(cluster, 0.0)
    cluster.run(20.0)
    cluster.crash(cluster.hosts["n2"])
    cluster.hosts["n0"].node.member(LEAVING_MEMBER).status = MemberStatus.FAILED
    report_failure(cluster, leaves)


@pytest.mark.parametrize("trouble", ["pause", "slow", "links"])
def test_failure_reported_by_a_host_with_a_fault_is_accepted(trouble):
    cluster, leaves = watched_cluster()
    leave(cluster, 3.0)
    host = cluster.hosts["n0"]
    if trouble == "pause":
        cluster.stall(host, PauseMode.IO)
    elif trouble == "slow":
        cluster.slow_down(host, 0.01)
    else:
        cluster.network.impose(NetworkFault(Conditions(loss=0.5), ["n2"], ["n0"], both_ways=False))
    cluster.run(18.0)
    cluster.resume(host)
    cluster.run(22.0)
    report_failure(cluster, leaves)
