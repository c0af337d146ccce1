"""A deploy stays connected to its agent while it waits for a slow ``--check``."""

import pytest

from gossip.drain.holds import Phase, holds_in
from tests.support.waiting import TIMEOUT, eventually

pytestmark = [pytest.mark.haproxy, pytest.mark.system]


def test_restarted_agent_does_not_report_the_deploy_as_failed(site):
    balancer = site.add_balancer()
    host, _ = site.add_hosts(2)
    site.wait_until_idle()
    host.inject("none")  # logs each request for a page
    deploy = host.deploy("v2", "--check", "/16", "--check-ignore", "/")
    eventually(host.faulty_requests, what=lambda: host.deploy_log("v2"))
    host.restart_daemon()

    def has_ended():
        holds = holds_in(balancer.members().get(host.name, {}))
        assert Phase.FAILED not in [hold.phase for hold in holds]
        return deploy.poll() is not None

    eventually(has_ended, 2 * TIMEOUT)
    assert deploy.wait(TIMEOUT) == 0, host.deploy_log("v2")
