"""The comparison with the previous release works if the other programs are of version 0.10.0 or 0.11.0."""

import pytest

from tests.compat.versions import program_of
from tests.e2e.healthy_sites.rows import StandIn
from tests.e2e.healthy_sites.trial import RELEASE_SCRIPT, VERSION_0_10, VERSION_0_11
from tests.support.agents import OURS
from tests.support.paths import ROOT
from tests.support.site import APPLICATION_PORT, BALANCER
from tests.support.waiting import accepts_connections, eventually

pytestmark = [pytest.mark.haproxy, pytest.mark.timeout(300)]

CHECK = "--check=/", "--check-assets"
EXCUSE = "as with the previous release, so 2 files went unchecked"
each_version = pytest.mark.parametrize(
    "commit",
    [
        None,
        *(pytest.param(each, marks=pytest.mark.needs("history")) for each in (VERSION_0_10, VERSION_0_11)),
    ],
)


def start(site, commit, *stand_ins):
    """Return a host for each of the `stand_ins`. The agents and the load balancer are those of `commit`."""
    site.add_balancer(program=program_of(commit, site.folder / "release", "lb") if commit else BALANCER)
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
def test_rollback_is_compared_with_the_release_before_the_failed_deploy(site, commit):
    host, _ = start(site, commit, "links_with_prefix", "links_with_prefix")
    failed = host.gossip("deploy", *CHECK, "--up-timeout=1s", "--", RELEASE_SCRIPT, "broken")
    assert failed.returncode == 124
    if commit is None:  # an earlier agent forgets the baseline
        host.restart_daemon()
    done = host.gossip("deploy", *CHECK, "--", RELEASE_SCRIPT, "v1")
    assert (done.returncode, EXCUSE in done.stderr) == (0, True), done.stderr
    site.wait_until_idle()


@each_version
def test_new_container_is_compared_with_the_container_that_it_replaces(site, commit):
    old, better, new = start(site, commit, "links_with_prefix", "plain", "links_with_prefix")
    done = new.gossip("admit", *CHECK, "--wait=60s", f"--replaces={old.name}")
    assert (done.returncode, EXCUSE in done.stderr) == (0, True), done.stderr
    done = new.gossip("admit", *CHECK, f"--replaces={better.name}")
    assert (done.returncode, f"404 for the Host {new.address}" in done.stderr) == (1, True), done.stderr
