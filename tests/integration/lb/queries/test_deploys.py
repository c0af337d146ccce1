"""``gossip deploy`` with real agents, a real load balancer and HAProxy. All tests share one site."""

import json
import shlex
import signal
from pathlib import Path

import pytest

from gossip.drain.holds import Phase, holds_in
from tests.support.agents import OURS, SERF
from tests.support.readme import README, blocks_of
from tests.support.site import APPLICATION_PORT, STATIC, TIMEOUT, Site
from tests.support.waiting import eventually

pytestmark = [pytest.mark.haproxy, pytest.mark.timeout(180)]

PAUSE = "touch started; for _ in $(seq 3000); do [ -e end ] && exit; sleep 0.02; done"


@pytest.fixture(scope="module")
def shared_site(tmp_path_factory):
    with Site(tmp_path_factory.mktemp("site")) as site:
        site.add_balancer()
        site.add_hosts(2, application=STATIC)
        yield site


@pytest.fixture
def site(shared_site):
    shared_site.wait_until_idle()
    return shared_site


def phases(host):
    return [hold.phase for hold in holds_in(host.members()[host.name])]


def start_deploy(host, *flags):
    """Start a deploy whose command runs until `finish`."""
    for name in ("started", "end", "deploy.log"):
        (host.folder / name).unlink(missing_ok=True)
    return host.spawn([*OURS, "deploy", *flags, "--", "sh", "-c", PAUSE], "deploy.log")


def log_of(host):
    return (host.folder / "deploy.log").read_text()


def wait_for_command(host):
    eventually((host.folder / "started").exists, TIMEOUT, lambda: log_of(host))


def finish(host, deploy):
    (host.folder / "end").touch()
    return deploy.wait(TIMEOUT)


def test_json_describes_the_deploy_and_the_release_outlasts_the_agent(site):
    host = site.hosts[0]
    done = host.gossip("deploy", "--format=json", "--release=v1", "--check=/healthz", "echo", "text")
    outcome = json.loads(done.stdout)
    assert list(outcome.pop("phases")) == ["turn", "drain", "run", "check"]
    assert outcome == {
        "id": outcome["id"],
        "result": "ok",
        "exit_code": 0,
        "message": "v1 of web deployed and in rotation at lb-1",
        "changed": True,
        "services": ["web"],
        "drained": [],
        "balancers": ["lb-1"],
        "absent_balancers": [],
        "warnings": [],
    }
    host.restart_daemon()
    assert host.members()[host.name]["rel.web"] == "v1"


def test_a_killed_deploy_stays_drained_and_stops_its_release_until_the_rollback(site):
    first, second = site.hosts[:2]
    running = start_deploy(first, "--release=v2")
    wait_for_command(first)
    running.kill()
    finish(first, running)
    eventually(lambda: phases(first) == [Phase.FAILED], TIMEOUT, "the hold to fail")
    rejected = second.gossip("deploy", "--release=v2", "true")
    assert (rejected.returncode, "Nothing was changed" in rejected.stderr) == (124, True)
    assert site.hosts_out() == {first.name}
    assert first.gossip("deploy", "--release=v1", "true").returncode == 0
    assert (phases(first), site.hosts_out()) == ([], set())


def test_cancel_ends_the_waiting_deploy_and_lets_the_started_one_finish(site):
    first, second = site.hosts[:2]
    running = start_deploy(first)
    wait_for_command(first)
    waiting = start_deploy(second)
    eventually(lambda: "behind web-1" in log_of(second), TIMEOUT, "the second deploy to queue")
    done = site.balancers[0].gossip("cancel", "web")
    assert (done.returncode, "cancelled the deploys on web-2" in done.stderr) == (0, True), done.stderr
    assert (waiting.wait(TIMEOUT), finish(first, running)) == (124, 0)
    assert not (second.folder / "started").exists()


@pytest.mark.system
def test_the_manuals_recipes_for_the_host_list_and_for_a_command_that_hangs(site):
    manual = (Path(__file__).parents[4] / "docs/howto/deploy.md").read_text().splitlines()
    recipe = next(line for line in manual if line.startswith("gossip members")).replace("shop", "web")
    first, balancer = site.hosts[0], site.balancers[0]
    assert first.gossip("drain").returncode == 0
    balancer.run("sh", "-c", recipe.replace("gossip", shlex.join(OURS), 1))
    assert first.gossip("undrain").returncode == 0
    assert set((balancer.folder / "hosts").read_text().split()) == {host.address for host in site.hosts}
    done = first.gossip("deploy", "--", "timeout", "--kill-after", "10", "0.1", "sleep", "600")
    assert (done.returncode, phases(first)) == (124, [])


@pytest.mark.system
def test_the_readmes_deploy_runs_the_release_script(site):
    _, _, (command,), _ = blocks_of(README, "Put your application behind HAProxy")
    host = site.hosts[0]
    (host.folder / "release").write_text('#!/bin/sh\necho "$1" >installed\n')
    (host.folder / "release").chmod(0o755)
    done = host.gossip(*shlex.split(command)[1:])
    assert (done.returncode, phases(host)) == (0, []), done.stderr
    assert (host.folder / "installed").read_text() == "v42\n"


@pytest.mark.system
def test_commands_inside_a_deploy_neither_wait_for_its_hold_nor_end_it(site):
    commands = (("deploy", "true"), ("drain",), ("undrain",), ("members",))
    done = site.hosts[0].gossip("deploy", "sh", "-c", " && ".join(shlex.join([*OURS, *c]) for c in commands))
    assert (done.returncode, phases(site.hosts[0])) == (0, []), done.stderr
    assert "out.web=" in done.stdout


@pytest.mark.system
@pytest.mark.parametrize("process", ["agent", "balancer"])
def test_a_hold_survives_a_restart(site, process):
    host = site.hosts[0]
    deploy = start_deploy(host)
    wait_for_command(host)
    (host if process == "agent" else site.balancers[0]).restart_daemon(signal.SIGKILL)
    eventually(lambda: host.name in site.balancers[0].members(), TIMEOUT, "the join")
    assert site.hosts_out() == {host.name}
    assert (finish(host, deploy), site.hosts_out()) == (0, set()), log_of(host)


@pytest.mark.system
@pytest.mark.parametrize(
    ("tags", "program", "service"),
    [
        ([f"svc.web={APPLICATION_PORT} {APPLICATION_PORT + 1}"], OURS, f"web={APPLICATION_PORT}"),
        (["role=backend", f"port={APPLICATION_PORT}"], OURS, "web"),
        ([f"svc.web={APPLICATION_PORT}", "padding=" + "x" * 470], OURS, "web"),
        pytest.param([f"svc.web={APPLICATION_PORT}"], SERF, "web", marks=pytest.mark.serf),
    ],
    ids=["one of two instances", "role and port tags", "no room for a hold", "Serf's agent"],
)
def test_every_kind_of_host_is_out_only_while_its_command_runs(site, tags, program, service):
    host = site.add_host("", {"service": None, "tag": tags}, application=STATIC, program=program)
    site.wait_until_idle()
    before = host.members()[host.name]
    deploy = start_deploy(host, f"--service={service}")
    wait_for_command(host)
    assert site.hosts_out() == {host.name}
    assert (finish(host, deploy), site.hosts_out()) == (0, set()), log_of(host)
    assert host.members()[host.name] == before
