"""When a command stops waiting for a load balancer that has gone."""

from gossip.deploy.balancers import ABSENT_AFTER, Balancers
from gossip.deploy_host.real_host import run_blocking
from tests.unit.deploy.virtual_host import VirtualHost


def test_a_load_balancer_that_has_returned_gets_the_whole_timeout_when_it_fails_again():
    host = VirtualHost()
    balancers = Balancers(host, run_blocking(host.view()), ())

    def absent_after(seconds, status):
        host.time += seconds
        host.add_balancer("lb", status=status)
        balancers.update(run_blocking(host.view()))
        return balancers.absent

    assert absent_after(0, "failed") == {}
    assert absent_after(ABSENT_AFTER, "failed") == {"lb": "failed"}
    assert absent_after(1, "alive") == {}
    assert absent_after(1, "failed") == {}
    assert absent_after(ABSENT_AFTER, "failed") == {"lb": "failed"}
