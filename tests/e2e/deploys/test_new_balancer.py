"""A load balancer that starts during a soak, as in an upgrade on Kubernetes, rejects no healthy release."""

import pytest

from tests.support.waiting import TIMEOUT, eventually

pytestmark = [pytest.mark.haproxy, pytest.mark.system]

SETTINGS = """\
[lb]
wait_for_server = "30s" # so that the first servers too are DOWN until their check passes
[lb.backend.web]
health_check_interval = "5s"
"""
SLOW_CHECK = {"health-check": "/1.5"}


def test_soak_waits_for_the_first_health_check_of_a_new_load_balancer(site):
    site.add_balancer()
    host, _ = site.add_hosts(2)
    site.wait_until_idle()
    deploy = host.deploy("v2", "--soak", "10s")
    eventually(lambda: "soak: comparing" in host.deploy_log("v2"), what=lambda: host.deploy_log("v2"))
    site.add_balancer(SETTINGS, SLOW_CHECK)
    assert deploy.wait(2 * TIMEOUT) == 0, host.deploy_log("v2")
