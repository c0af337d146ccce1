"""A server whose deploy has failed only its health check takes over. Agents and HAProxy are real."""

from contextlib import suppress

import pytest

from tests.support.http_client import urlopen
from tests.support.site import HTTP_PORT, STATIC, TIMEOUT, Site
from tests.support.waiting import eventually

pytestmark = [pytest.mark.haproxy, pytest.mark.system, pytest.mark.timeout(180)]

CONFIG = """\
global
    stats socket {{folder}}/a level admin
defaults
    timeout connect 5s
    timeout client 1m
    timeout server 1m
listen web
    bind {{address}}:{port}
    {lines}
    option httpchk GET /healthz
"""


@pytest.fixture
def site(tmp_path):
    with Site(tmp_path) as site:
        yield site


def wait_until_served_by(balancer, host):
    def is_served():
        with (
            suppress(OSError),
            urlopen(f"http://{balancer.address}:{HTTP_PORT}", timeout=TIMEOUT) as response,
        ):
            return response.read().decode() == host.name
        return False

    eventually(is_served, TIMEOUT, balancer.status)


@pytest.mark.parametrize(
    ("lines", "idle_state"),
    [
        pytest.param("mode http", "MAINT", id="http"),
        pytest.param("mode tcp", "DRAIN", id="tcp"),
        pytest.param("stick-table type ip size 10\n    stick on src", "MAINT", id="sticky tcp"),
    ],
)
def test_a_deployed_replica_serves_while_the_primary_is_down(site, lines, idle_state):
    balancer = site.add_balancer(flags={"backend": "web"}, config=CONFIG.format(port=HTTP_PORT, lines=lines))
    primary, replica = site.add_hosts(2, application=STATIC)
    site.wait_until_idle()
    assert replica.gossip("deploy", "--check=/healthz", "--up-timeout=1s", "rm", "healthz").returncode == 124
    replica.restart_daemon()

    (primary.folder / "healthz").rename(replica.folder / "healthz")
    wait_until_served_by(balancer, replica)
    balancer.restart_daemon()
    eventually(lambda: replica.name in balancer.members(), TIMEOUT, balancer.status)
    wait_until_served_by(balancer, replica)

    (primary.folder / "healthz").touch()
    eventually(lambda: balancer.servers()[replica.name] == idle_state, TIMEOUT, balancer.status)
    wait_until_served_by(balancer, primary)
