"""A deploy loses no request if its programs are of different releases."""

from pathlib import Path

import pytest

from tests.compat.versions import program_of
from tests.support.agents import OURS
from tests.support.deploy_site import DeploySite, deploy_site

RELEASE = "432d58f"

pytestmark = [pytest.mark.haproxy, pytest.mark.timeout(180)]


def deploy_under_load(site: DeploySite, name: str, client: tuple[str, ...]) -> str:
    """Deploy on `name`, whose application fails every request while the command runs. Return the log."""
    [application] = site.applications[name]
    with site.under_load():
        deploy = site.deploy(name, client=client).wait_for_command()
        application.status = 500
        assert application.is_idle()
        application.status = 200
        assert deploy.finish() == 0, deploy.log
        application.wait_for_requests()
    assert site.agents[name].members()[name].tags == {"svc.web": ":8001"}
    return deploy.log


@pytest.mark.soak
def test_hosts_with_released_programs_deploy_behind_a_current_balancer(tmp_path: Path) -> None:
    released = program_of(RELEASE, tmp_path / "released")
    with deploy_site(tmp_path) as site:
        site.add("old", program=released)
        site.add("new")
        assert "lb-1: sends requests again" in deploy_under_load(site, "old", released)
        assert "in rotation at lb-1" in deploy_under_load(site, "old", OURS)
        assert "lb-1: sends requests again" in deploy_under_load(site, "new", released)


def test_a_current_host_deploys_behind_a_released_balancer(tmp_path: Path) -> None:
    with deploy_site(tmp_path, program_of(RELEASE, tmp_path / "released", "lb")) as site:
        site.add("web-1")
        site.add("web-2")
        assert "warning: lb-1: an earlier version" in deploy_under_load(site, "web-1", OURS)
