"""Each invariant of deploys fails on the state that it forbids, and accepts only its stated excuses."""

import pytest

from gossip.deploy.host import Risk
from gossip.deploy.outcome import Result
from gossip.serf.members import MemberStatus
from gossip.sim.host import PauseMode
from lb.policy.plan import Backend, Plan, Server
from lb.sim.deploy_invariants import FRESH_CHECK, LATER_WINS, NO_REQUEST
from lb.sim.fleet import BalancerFleet
from lb.sim.haproxy import SimulatedRequest
from lb.sim.recovery_invariant import RECOVERS
from lb.sim.roles import BALANCER
from lb.sim.rollout_invariants import CONTAINED, WITHIN_LIMIT
from lb.sim.servers import Release
from tests.unit.lb.sim.staged_site import StagedSite, outcome, violated, warn


def server_of(host):
    return Server(host.name, host.name, "web", host.address.host, 8000, 1, 1)


# --- one host


@pytest.mark.parametrize(
    ("risk", "balancer", "rule"),
    [
        (None, "n0", NO_REQUEST),
        (Risk.OPEN_REQUESTS, "n0", None),
        (Risk.OPEN_REQUESTS, "another", NO_REQUEST),
        (Risk.NO_BALANCER_KNOWN, "another", None),
    ],
)
def test_command_may_meet_an_open_request_only_after_a_warning_about_that_balancer(risk, balancer, rule):
    site = StagedSite()
    site.haproxy.change(Plan((Backend("web", (server_of(site.hosts["n1"]),)),)))
    site.wait(0.1)
    site.haproxy.send(SimulatedRequest(1, "web", site.cluster.now, 5.0, True, lambda *_: None))
    deploy = site.deploy("n1")
    warn(deploy, risk, balancer)
    assert violated(deploy.start_command) == rule


@pytest.mark.parametrize(
    ("host", "started_at", "rule"), [("n1", 100, None), ("n1", 99, NO_REQUEST), ("n2", 100, NO_REQUEST)]
)
def test_only_a_successor_on_its_host_may_serve_during_a_killed_deploys_command(host, started_at, rule):
    site = StagedSite()
    killed = site.deploy("n1", started_at=90)
    killed.start_command()
    killed.kill()
    site.deploy(host, started_at=started_at, command_started_at=100)
    assert violated(site.deploys.check.check_request, "n0", server_of(site.hosts["n1"])) == rule


def test_each_request_of_a_simulated_haproxy_is_checked():
    site = StagedSite()
    fleet = BalancerFleet(site.cluster)
    site.cluster.observers.append(fleet)
    site.cluster.boot(site.cluster.add("lb", tags=BALANCER))
    fleet.deploys.started_so_far.append(site.deploy("n1", is_command_running=True))
    assert violated(fleet.by_host["lb"].haproxy.on_request, server_of(site.hosts["n1"])) == NO_REQUEST


@pytest.mark.parametrize(
    ("host", "later_by", "command_started_at", "rule"),
    [("n1", 13, 99, LATER_WINS), ("n1", 12, 99, None), ("n1", 13, None, None), ("n2", 13, 99, None)],
)
def test_command_must_not_follow_that_of_a_deploy_that_began_over_12_seconds_later(
    host, later_by, command_started_at, rule
):
    site = StagedSite()
    earlier = site.deploy("n1", started_at=50)
    site.deploy(host, started_at=50 + later_by, command_started_at=command_started_at)
    assert violated(earlier.start_command) == rule


@pytest.mark.parametrize(
    ("absent", "risk", "rule"),
    [(("n0",), None, None), ((), Risk.NO_BALANCER_KNOWN, None), ((), Risk.BALANCER_ABSENT, FRESH_CHECK)],
    ids=["absent", "unknown", "back before the exit"],
)
def test_success_needs_no_health_check_by_a_balancer_that_is_absent_or_unknown(absent, risk, rule):
    site = StagedSite()
    deploy = site.deploy("n1", command_ended_at=99)
    warn(deploy, risk)
    assert violated(site.deploys.check.check_exit, deploy, outcome(absent=absent)) == rule


# --- the limit of a rollout


def second_command(site, host="n2"):
    site.deploys.note_tick()
    return violated(site.deploy(host).start_command)


@pytest.mark.parametrize(
    ("pools", "rule"),
    [
        (["web"] * 7, WITHIN_LIMIT),
        (["web"] * 8, None),
        (["web"] * 2 + ["api"] * 6, WITHIN_LIMIT),
        (["web", "api"], None),
    ],
)
def test_a_quarter_of_each_backend_may_run_commands_at_once(pools, rule):
    site = StagedSite(pools)
    site.deploy("n1").start_command()
    assert second_command(site) == rule


def test_two_commands_on_one_host_exceed_any_limit():
    site = StagedSite(["web"] * 8)
    site.deploy("n1").start_command()
    assert second_command(site, "n1") == WITHIN_LIMIT


def test_command_of_a_killed_deploy_does_not_count():
    site = StagedSite()
    site.deploy("n1").start_command()
    site.order("kill-deploy n1")
    assert second_command(site) is None


@pytest.mark.parametrize(("risk", "rule"), [(Risk.BALANCER_ABSENT, None), (Risk.OPEN_REQUESTS, WITHIN_LIMIT)])
def test_deploy_does_not_count_at_a_balancer_that_has_not_confirmed_its_drain(risk, rule):
    site = StagedSite()
    deploy = site.deploy("n1")
    warn(deploy, risk)
    deploy.start_command()
    assert second_command(site) == rule


@pytest.mark.parametrize(
    ("down_at", "has_failed", "rule"), [(100, False, None), (99, False, WITHIN_LIMIT), (99, True, None)]
)
def test_repair_of_a_host_that_is_down_or_has_a_failed_deploy_does_not_count(down_at, has_failed, rule):
    site = StagedSite()
    site.haproxy.reported_down_at["n1"] = down_at
    site.deploy("n1", has_seen_own_failure=has_failed).start_command()
    assert second_command(site) == rule


@pytest.mark.parametrize(
    ("status", "seconds", "rule"),
    [
        (MemberStatus.FAILED, 29, None),
        (MemberStatus.LEFT, 29, None),
        (MemberStatus.FAILED, 28.9, WITHIN_LIMIT),
        (MemberStatus.ALIVE, 60, WITHIN_LIMIT),
    ],
)
def test_deploy_loses_its_turn_if_its_agent_is_gone_for_30_seconds_by_the_next_tick(status, seconds, rule):
    site = StagedSite()
    site.deploy("n1").start_command()
    site.member("n1").status, site.member("n1").changed_at = status, 1100 - seconds
    assert second_command(site) == rule


def test_agent_that_was_gone_only_before_its_command_is_no_excuse():
    site = StagedSite()
    deploy = site.deploy("n1")
    site.member("n1").status, site.member("n1").changed_at = MemberStatus.FAILED, 1000
    site.deploys.note_tick()
    site.member("n1").status = MemberStatus.ALIVE
    deploy.start_command()
    assert second_command(site) == WITHIN_LIMIT


@pytest.mark.parametrize(
    ("balancer", "rule"), [("down", WITHIN_LIMIT), ("alone", WITHIN_LIMIT), ("joined", None)]
)
def test_restarted_balancer_has_lost_an_unknown_agent_only_once_it_has_joined(balancer, rule):
    site = StagedSite()
    site.deploy("n1").start_command()
    site.restart("n0")
    if balancer == "down":
        site.cluster.crash(site.hosts["n0"])
    if balancer == "joined":
        site.cluster.make_converged([site.hosts["n0"], site.hosts["n2"]])
    assert second_command(site) == rule


@pytest.mark.parametrize(("hosts", "rule"), [(1, CONTAINED), (2, None)])
def test_release_has_reached_the_hosts_on_which_its_command_has_started(hosts, rule):
    site = StagedSite(["web"] * 4)
    for host, release, at in ("n1", "v2", 90), ("n2", "v2", 95), ("n3", "v2", None), ("n4", "dev2", 99):
        site.deploy(host, f"as={release}", command_started_at=at)
    assert violated(site.order, f"expect-reached v2 {hosts}") == rule


# --- recovery


def site_after(*outcomes):
    """Return a site whose only application is on n1. Each outcome is that of a deploy there."""
    site = StagedSite(["web", "api"])
    site.servers.stop(site.hosts["n2"])
    site.deploy("n2").kill()
    for each in outcomes:
        site.deploy("n1", outcome=each).kill()
    site.cluster.make_converged(site.cluster.up())
    return site


def recovery(site, seconds=5):
    """Return the violated invariant if nothing changes for `seconds`."""
    site.deploys.note_tick()
    site.cluster.schedule.now += seconds  # no agent runs meanwhile
    return violated(site.deploys.note_tick)


@pytest.mark.parametrize(("seconds", "rule"), [(4.9, None), (5, RECOVERS)])
def test_healthy_application_must_serve_within_5_seconds(seconds, rule):
    assert recovery(site_after(), seconds) == rule


def test_recovery_is_not_checked_before_the_first_deploy():
    assert recovery(StagedSite()) is None


@pytest.mark.parametrize(
    ("result", "rule"),
    [
        pytest.param(outcome(), RECOVERS, id="ok"),
        pytest.param(outcome(Result.UNHEALTHY), RECOVERS, id="unhealthy"),
        pytest.param(outcome(Result.CANCELLED, changed=False), RECOVERS, id="cancelled"),
        pytest.param(outcome(Result.COMMAND_FAILED), None, id="command failed"),
        pytest.param(None, None, id="killed"),
    ],
)
def test_server_may_stay_out_if_a_deploy_has_left_an_unknown_release(result, rule):
    assert recovery(site_after(result)) == rule


def break_release(site):
    site.servers.ports_of(site.hosts["n1"])[8000].release = Release.ERRORS


def fail_member(site):
    site.member("n1").status = MemberStatus.FAILED


EXCUSES = {
    "its release is bad": break_release,
    "it is cut off": lambda site: site.order("isolate n1 60"),
    "its agent is down": lambda site: site.cluster.crash(site.hosts["n1"]),
    "its member has failed": fail_member,
    "its new tags are in transit": lambda site: site.servers.set_tags(site.hosts["n1"], {"new": "1"}),
    "gossip-lb is down": lambda site: site.cluster.crash(site.hosts["n0"]),
    "gossip-lb is paused": lambda site: site.cluster.stall(site.hosts["n0"], PauseMode.IO),
    "gossip-lb has not joined": lambda site: site.restart("n0"),
}


@pytest.mark.parametrize("excuse", EXCUSES)
def test_server_may_stay_out_while(excuse):
    site = site_after()
    EXCUSES[excuse](site)
    assert recovery(site) is None
