"""``gossip deploy`` with real agents, a real load balancer and HAProxy. All tests share one site."""

import json
import shlex

import pytest

from gossip.drain.holds import Phase
from tests.support.agents import OURS, SERF, has_serf
from tests.support.deploy_site import deploy_site
from tests.support.lb_cluster import TIMEOUT
from tests.support.waiting import eventually

pytestmark = [pytest.mark.haproxy, pytest.mark.timeout(180)]


@pytest.fixture(scope="module")
def shared_site(tmp_path_factory):
    with deploy_site(tmp_path_factory.mktemp("site")) as site:
        site.add("one")
        site.add("two", ports=(8001, 8002))
        site.add("role", "role=backend", "port=8001")
        site.add("full", "svc.web=8001", "padding=" + "x" * 470)
        if has_serf():
            site.add("serf", program=SERF)
        yield site


@pytest.fixture
def site(shared_site):
    """Provide the site while a client sends requests, and end all holds afterwards."""
    for applications in shared_site.applications.values():
        applications[0].health = applications[0].status = 200
    with shared_site.under_load() as shared_site.client:
        yield shared_site
    for name, agent in shared_site.agents.items():
        if shared_site.holds(name):
            agent.run("undrain", "--force", "--up-timeout=5s", client=OURS)


def phases(site, name):
    return [hold.phase for hold in site.holds(name)]


def deploy_with_json(site, name, *words):
    done = site.agents[name].run("deploy", "--format=json", *words)
    outcome = json.loads(done.stdout)
    assert outcome["exit_code"] == done.returncode
    return outcome


def test_json_is_the_only_output_and_describes_the_deploy(site):
    outcome = deploy_with_json(site, "one", "--check=/health", "--require-all-balancers", "echo", "text")
    assert list(outcome.pop("phases")) == ["turn", "drain", "run", "check"]
    assert outcome == {
        "id": outcome["id"],
        "result": "ok",
        "exit_code": 0,
        "message": "web deployed and in rotation at lb-1",
        "changed": True,
        "services": ["web"],
        "drained": [],
        "balancers": ["lb-1"],
        "absent_balancers": [],
        "warnings": [],
    }


@pytest.mark.parametrize(
    ("name", "service"),
    [
        ("two", "web=8001"),
        ("role", "web"),
        ("full", "web"),
        pytest.param("serf", "web", marks=pytest.mark.serf),
    ],
    ids=["one of two instances", "role and port tags", "no room for a hold", "Serf's agent"],
)
def test_only_the_named_server_is_out_while_the_command_runs(site, name, service):
    target, *others = site.applications[name]
    tags = site.agents[name].members()[name].tags
    deploy = site.deploy(name, f"--service={service}").wait_for_command()
    assert target.is_idle()
    for other in others:
        other.wait_for_requests()
    assert deploy.finish() == 0, deploy.log
    assert ("no room for a hold" in deploy.log) == (name == "full")
    assert site.agents[name].members()[name].tags == tags
    target.wait_for_requests()


def test_a_role_is_not_deployed_under_the_name_of_another_backend(site):
    done = site.agents["role"].run("deploy", "--service=wbe", "true")
    assert (done.returncode, "no service 'wbe': it has web" in done.stderr) == (2, True)


@pytest.mark.parametrize("flags", [("--check=/health",), ()], ids=["--check", "HAProxy's check"])
def test_an_unhealthy_release_gets_no_request_and_the_rollback_brings_the_host_back(site, flags):
    [application] = site.applications["one"]
    deploy = site.deploy("one", "--up-timeout=6s", *flags).wait_for_command()
    application.health = application.status = 503
    assert deploy.finish() == 124
    assert ("returns 503" if flags else "lb-1: health check: ") in deploy.log.splitlines()[-1]
    assert "web stays drained" in deploy.log.splitlines()[-1]
    application.health = application.status = 200
    assert deploy_with_json(site, "one", "true")["result"] == "ok"
    assert phases(site, "one") == []


def test_a_soak_drains_a_release_with_errors_and_cancels_the_waiting_deploy(site):
    [application] = site.applications["one"]
    deploy = site.deploy("one", "--soak=30s").wait_for_command()
    waiting = site.deploy("two")
    eventually(lambda: "waiting: behind one" in waiting.log, TIMEOUT, "the second deploy to queue")
    application.status = 500
    assert (deploy.finish(), waiting.finish()) == (124, 124)
    assert "the soak failed" in deploy.log
    assert "the deploy of web on one has failed. Nothing was changed." in waiting.log
    assert not waiting.has_started
    eventually(application.is_idle, 2.0, "the drain")
    site.client.failures.clear()


def test_a_killed_deploy_leaves_its_host_drained_only_if_its_command_had_started(site):
    running = site.deploy("one").wait_for_command()
    waiting = site.deploy("two")
    eventually(lambda: phases(site, "two") == [Phase.WAITING], TIMEOUT, "the second deploy to queue")
    waiting.process.kill()
    eventually(lambda: phases(site, "two") == [], TIMEOUT, "the waiting hold to end")
    running.process.kill()
    running.end_command()
    eventually(lambda: phases(site, "one") == [Phase.FAILED], TIMEOUT, "the running hold to fail")
    assert site.applications["one"][0].is_idle()
    assert site.agents["one"].run("undrain").returncode == 0
    assert phases(site, "one") == []


def test_only_undrain_with_force_ends_the_hold_of_a_running_deploy(site):
    [application] = site.applications["one"]
    deploy = site.deploy("one").wait_for_command()
    assert "stays drained by deploy" in site.agents["one"].run("undrain").stderr
    assert application.is_idle()
    assert site.agents["one"].run("undrain", "--force").returncode == 0
    application.wait_for_requests()
    assert (deploy.finish(), phases(site, "one")) == (0, [])


def test_commands_inside_a_deploy_neither_wait_for_its_hold_nor_end_it(site):
    def command(name, *words):
        return shlex.join([*OURS, name, f"--rpc-addr={site.agents['one'].rpc}", *words])

    script = " && ".join(
        (command("deploy", "true"), command("drain"), command("undrain"), command("members"))
    )
    done = site.agents["one"].run("deploy", "sh", "-c", script)
    assert (done.returncode, phases(site, "one")) == (0, []), done.stderr
    assert "out.web=:8001" in done.stdout


@pytest.mark.soak
@pytest.mark.parametrize("process", ["agent", "balancer"])
def test_a_hold_survives_a_restart(site, process):
    [application] = site.applications["one"]
    deploy = site.deploy("one").wait_for_command()
    application.status = 500
    if process == "agent":
        site.restart_agent("one")
    else:
        site.balanced.restart_balancer()
    assert application.is_idle()
    application.status = 200
    assert deploy.finish() == 0, deploy.log
    assert "in rotation at lb-1" in deploy.log
    application.wait_for_requests()
