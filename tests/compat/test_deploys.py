"""A deploy loses no request if its programs are of different releases."""

import pytest

from tests.compat.versions import program_of
from tests.support.agents import OURS
from tests.support.load import browsers
from tests.support.releases import releases_since
from tests.support.site import TIMEOUT

pytestmark = [
    pytest.mark.haproxy,
    pytest.mark.timeout(300),
    pytest.mark.needs("history"),
    pytest.mark.parametrize("commit", releases_since("432d58f")),
]


def deploy_under_load(site, host, release, *options, client=OURS):
    """Deploy on `host`, whose application is killed by the command. Return the log."""
    site.wait_until_idle()
    with site.load(browsers(30)) as load:
        assert host.deploy(release, *options, client=client).wait(TIMEOUT) == 0, host.deploy_log(release)
    assert not load.failures
    return host.deploy_log(release)


def test_hosts_with_released_programs_deploy_behind_a_current_balancer(site, tmp_path, commit):
    released = program_of(commit, tmp_path / "released")
    site.add_balancer()
    old = site.add_host("old", {"service": None, "tag": "svc.web=8000"}, program=released)
    new = site.add_host("new")
    deploy_under_load(site, old, "v2", client=released)
    assert "v3 of web deployed and in rotation at lb-1" in deploy_under_load(site, old, "v3", "--release=v3")
    deploy_under_load(site, new, "v4", client=released)


def test_a_current_host_deploys_a_named_release_behind_a_released_balancer(site, tmp_path, commit):
    flags = {"health-check": None, "stats-bind": None} if commit == "432d58f" else {}
    site.add_balancer(flags=flags, program=program_of(commit, tmp_path / "released", "lb"))
    host, _ = site.add_hosts(2)
    log = deploy_under_load(site, host, "v2", "--release=v2")
    knows_releases = commit in releases_since("e1f79a6")
    assert ("warning: lb-1: an earlier version" in log) is not knows_releases
