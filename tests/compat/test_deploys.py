"""A deploy loses no request in a cluster that is half of the last release."""

import pytest

from tests.compat.versions import program_of
from tests.support.agents import OURS
from tests.support.load import browsers
from tests.support.releases import LAST_RELEASE
from tests.support.site import BALANCER, TIMEOUT

pytestmark = [pytest.mark.haproxy, pytest.mark.timeout(300), pytest.mark.needs("history")]


def deploy_under_load(site, host, release, *options, client=OURS):
    """Deploy on `host`, whose application is killed by the command. Return the log."""
    site.wait_until_idle()
    with site.load(browsers(30)) as load:
        assert host.deploy(release, *options, client=client).wait(TIMEOUT) == 0, host.deploy_log(release)
    assert not load.failures
    return host.deploy_log(release)


@pytest.mark.parametrize("balancer", ["released", "current"])
def test_hosts_of_both_versions_deploy_and_drain(site, tmp_path, balancer):
    released = program_of(LAST_RELEASE, tmp_path / "released")
    released_balancer = program_of(LAST_RELEASE, tmp_path / "released", "lb")
    lb = site.add_balancer(program=released_balancer if balancer == "released" else BALANCER)
    old, new = site.add_host("old", program=released), site.add_host("new")

    for host, client, release in (
        (old, released, "v2"),
        (new, OURS, "v2"),
        (old, OURS, "v3"),
        (new, released, "v3"),
    ):
        log = deploy_under_load(site, host, release, f"--release={release}", "--check=/", client=client)
        assert f"{release} of web deployed and in rotation at lb-1" in log

    for host, other in ((old, new), (new, old)):
        site.wait_until_idle()
        with site.load(browsers(30)) as load:
            host.run(*host.program, "drain").check_returncode()
            assert lb.in_rotation() == {other.address}
            host.run(*host.program, "undrain").check_returncode()
            assert lb.in_rotation() == {host.address, other.address}
        assert not load.failures
