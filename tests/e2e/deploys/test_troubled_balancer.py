"""A deploy succeeds, and loses no request, while something is wrong with the second of two load balancers."""

import signal
from collections.abc import Callable

import pytest

from tests.e2e.deploys import sticky_site
from tests.support.load import Load, browsers
from tests.support.site import Balancer, Site

pytestmark = [pytest.mark.haproxy, pytest.mark.soak, pytest.mark.timeout(600)]


def replace_by_serf(balancer: Balancer) -> None:
    """Run a load balancer that follows the cluster with Serf and scripts."""
    balancer.stop_daemon()
    [seed] = balancer.flags["retry-join"]
    flags = [f"-bind={balancer.address}", f"-rpc-addr={balancer.rpc}", f"-join={seed}", "-tag=role=lb"]
    balancer.spawn(["serf", "agent", "-node=lb-3", *flags], "serf.log")


TROUBLES: dict[str, Callable[[Balancer], object]] = {
    "frozen": lambda balancer: balancer.command("freeze"),
    "hung": lambda balancer: balancer.daemon.send_signal(signal.SIGSTOP),
    "dead": Balancer.kill_daemon,
    "serf": replace_by_serf,
}


@pytest.mark.serf
@pytest.mark.parametrize("trouble", TROUBLES)
def test_deploys_succeed(site: Site, trouble: str) -> None:
    sticky_site.start(site, hosts=2, import_time=0)
    healthy, troubled = site.balancers
    with Load([healthy.address], browsers()) as load:
        TROUBLES[trouble](troubled)
        for host in site.hosts:
            assert host.deploy("v2").wait(250) == 0, host.deploy_log("v2")
    assert load.problems == {}
