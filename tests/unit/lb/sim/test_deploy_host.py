"""A simulated deploy behaves like a process on a real host."""

import pytest

from gossip.deploy.host import AgentLostError
from gossip.drain.holds import Hold, Kind, Phase, Target, holds_in, with_holds
from gossip.sim.host import PauseMode
from tests.unit.lb.sim.staged_site import StagedSite, warn


def view_of(deploy):
    with pytest.raises(StopIteration) as end:
        deploy.view().send(None)
    return end.value.value


def test_signal_reaches_the_oldest_running_deploy_of_the_named_host():
    site = StagedSite()
    deploys = [site.deploy(name) for name in ("n2", "n1", "n1", "n1")]
    site.order("kill-deploy n1")
    site.order("kill-deploy n1")
    assert [each.is_running for each in deploys] == [True, False, False, True]


def test_agent_ends_the_hold_of_a_killed_deploy():
    site = StagedSite()
    deploy = site.deploy("n1")
    site.wait(1)
    assert holds_in(site.hosts["n1"].tags)
    deploy.kill()
    site.wait(0.5)
    assert not holds_in(site.hosts["n1"].tags)


def test_connection_lasts_until_the_agent_restarts_and_is_renewed_once_the_agent_responds():
    site = StagedSite()
    deploy = site.deploy("n1")
    assert view_of(deploy).connection == 1
    site.restart("n1")
    site.cluster.stall(site.hosts["n1"], PauseMode.ALL)
    for _ in range(2):
        with pytest.raises(AgentLostError):
            view_of(deploy)
    site.cluster.resume(site.hosts["n1"])
    assert view_of(deploy).connection == 2


def test_deploy_notices_an_earlier_failure_on_its_host():
    site = StagedSite()
    failed = Hold("old", Kind.DEPLOY, Phase.FAILED, 1, (Target("backend"),))
    site.servers.set_tags(site.hosts["n1"], with_holds(site.hosts["n1"].tags, [failed]))
    assert [site.deploy(name).has_seen_own_failure for name in ("n1", "n2")] == [True, False]


def test_command_stops_the_server_halfway_and_starts_the_new_release_at_its_end():
    site = StagedSite()
    site.deploy("n1").start_command()
    runs = []
    for seconds in (0.9, 0.2, 1):
        site.wait(seconds)
        runs.append(site.servers.runs(site.hosts["n1"]))
    assert runs == [True, False, True]


def test_wall_time_is_that_of_the_host():
    assert StagedSite().deploy("n1").wall_time() == 1100


def test_warning_appears_in_the_log():
    site = StagedSite()
    warn(site.deploy("n1"), None)
    assert site.log[-1].endswith("deploy d0 on n1: warning: take care")
