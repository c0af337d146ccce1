"""The checks work with this version, and if the load balancer and the agents are of the last release."""

import pytest

from tests.compat.versions import program_of
from tests.e2e.healthy_sites.rows import StandIn
from tests.e2e.healthy_sites.trial import RELEASE_SCRIPT
from tests.support.agents import OURS
from tests.support.paths import ROOT
from tests.support.releases import LAST_RELEASE
from tests.support.site import APPLICATION_PORT, BALANCER
from tests.support.waiting import accepts_connections, eventually

pytestmark = [pytest.mark.haproxy, pytest.mark.timeout(300)]

CHECK = "--check=/", "--check-assets"
ROUTES = '[lb.routes]\n"shop.example.com" = "web"\n"shop.example.com/static" = "static"'
each_version = pytest.mark.parametrize(
    "commit", [None, pytest.param(LAST_RELEASE, marks=pytest.mark.needs("history"))]
)


def start(site, commit, *stand_ins, settings=""):
    """Return a host for each of the `stand_ins`. The agents and the load balancer are those of `commit`."""
    site.add_balancer(
        settings, program=program_of(commit, site.folder / "release", "lb") if commit else BALANCER
    )
    agent = program_of(commit, site.folder / "release") if commit else OURS
    for name in stand_ins:
        host = site.new_host(program=agent)
        command = StandIn(name).command(host, APPLICATION_PORT)
        host.env |= {"APPLICATION": f"env PYTHONPATH={ROOT} {command}", "HOST_NAME": host.name}
        host.run(RELEASE_SCRIPT, "v1").check_returncode()
        eventually(lambda host=host: accepts_connections(host.address, APPLICATION_PORT))
        host.start_daemon()
    site.wait_until_idle()
    return site.hosts


@each_version
def test_default_check_rejects_a_broken_release_and_its_retry(site, commit):
    host, _ = start(site, commit, "plain", "plain")
    for _ in range(2):
        assert host.gossip("deploy", "--up-timeout=2s", "--", RELEASE_SCRIPT, "broken").returncode == 124
        eventually(lambda: accepts_connections(host.address, APPLICATION_PORT))
        host.restart_daemon()
    done = host.gossip("deploy", "--up-timeout=2s", "--", "true")
    assert (done.returncode, "returns 500 after 2 s: add --check-ignore / " in done.stderr) == (124, True), (
        done.stderr
    )
    done = host.gossip("deploy", "--", RELEASE_SCRIPT, "v1")
    assert (done.returncode, "GET / returns a status below 500" in done.stderr) == (0, True), done.stderr


@each_version
def test_check_of_another_page_keeps_the_default_check(site, commit):
    host, peer = start(site, commit, "plain", "plain")
    deploy = "deploy", "--check=/healthz"
    done = host.gossip(*deploy, "--up-timeout=3s", "--", RELEASE_SCRIPT, "broken")
    assert done.returncode == 124, done.stderr
    eventually(lambda: accepts_connections(host.address, APPLICATION_PORT))
    done = host.gossip("admit", "--check=/healthz", f"--replaces={peer.name}")
    assert (done.returncode, "add --check-ignore / " in done.stderr) == (1, True), done.stderr
    done = host.gossip(*deploy, "--", RELEASE_SCRIPT, "v1")
    assert (done.returncode, "GET / returns a status below 500" in done.stderr) == (0, True), done.stderr


@each_version
def test_only_this_load_balancer_can_tell_that_another_backend_has_the_files(site, commit):
    host, _ = start(site, commit, "without_files", "without_files", settings=ROUTES)
    done = host.gossip("deploy", *CHECK, "--up-timeout=2s" if commit else "--up-timeout=60s", "--", "true")
    if commit:
        assert (done.returncode, "add --check-ignore /static/site" in done.stderr) == (124, True), done.stderr
    else:
        assert (done.returncode, "2 paths that the routes send to another" in done.stderr) == (0, True), (
            done.stderr
        )


@each_version
def test_new_container_needs_the_page_that_the_replaced_container_has(site, commit):
    good, same, new = start(site, commit, "plain", "home_always_fails", "home_always_fails")
    done = new.gossip("admit", "--wait=60s", f"--replaces={same.name}")
    assert done.returncode == 0, done.stderr
    done = new.gossip("admit", f"--replaces={good.name}")
    assert (done.returncode, "returns 500" in done.stderr) == (1, True), done.stderr
