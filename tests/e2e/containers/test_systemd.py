"""The units of deploy/systemd on two Debian hosts: a web server, and a balancer with Debian's HAProxy."""

from collections.abc import Callable, Iterator

import pytest

from tests.e2e.containers.build import build_host
from tests.e2e.containers.engine import ComposeSite, Images
from tests.e2e.containers.hosts import Host, Hosts, hosts
from tests.e2e.containers.load import requests_within
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(900)]

RATE = 100.0
AGENT = {"GOSSIP_TAGS": "role=backend,port=80", "GOSSIP_RETRY_JOIN": "lb", "GOSSIP_RETRY_INTERVAL": "1s"}
BALANCER = {
    "GOSSIP_LB_LISTEN": ":80",
    "GOSSIP_LB_TAKE_OVER": "true",
    "GOSSIP_RETRY_JOIN": "web",
    "GOSSIP_RETRY_INTERVAL": "1s",
}
CONFIG = "/etc/haproxy/haproxy.cfg"
EDITED = "import urllib.request as r; print(r.urlopen('http://edge/', timeout=2).headers['X-Edited'])"
STARTED_HERE = {"GOSSIP_LB_START_HAPROXY": "true", "GOSSIP_LB_MASTER_SOCKET": "/run/haproxy/master.sock"}


@pytest.fixture(scope="module")
def datacentre(images: Images, new_site: Callable[..., ComposeSite]) -> Iterator[Hosts]:
    with hosts(new_site().name, build_host(images)) as made:
        yield made


@pytest.fixture(scope="module")
def key(images: Images) -> str:
    return images.key.read_text().strip()


@pytest.fixture(scope="module")
def web(datacentre: Hosts, key: str) -> Host:
    host = datacentre.boot("web")
    host.sh("systemctl enable -q --now nginx")
    host.install("gossip-agent", "agent", AGENT, key)
    return host


@pytest.fixture(scope="module")
def balancer(datacentre: Hosts, web: Host, key: str) -> Host:
    host = datacentre.boot("lb")
    # A stale socket from an earlier HAProxy must not be mistaken for that of Debian's HAProxy.
    host.sh("systemctl enable -q --now haproxy; install -d /run/haproxy")
    host.sh("""python3 -c 'import socket; socket.socket(socket.AF_UNIX).bind("/run/haproxy/master.sock")'""")
    host.install("gossip-lb", "lb", BALANCER, key)
    eventually(lambda: serves(web, host), what="the site serves")
    return host


def serves(web: Host, balancer: Host, name: str = "lb") -> bool:
    """Return whether a request from the other host succeeds through the load balancer."""
    ask = f"import urllib.request; urllib.request.urlopen('http://{name}/', timeout=2)"
    web.execute("python3", "-c", ask)
    return balancer.is_active("gossip-lb")


def test_balancer_restarts_reloads_dies_and_stops_without_a_failed_request(
    datacentre: Hosts, balancer: Host, images: Images
) -> None:
    haproxy = balancer.pid("haproxy")
    with requests_within(datacentre.network, ("lb", 80), RATE, images) as tally:
        disrupt_gossip_lb(balancer)
    assert balancer.pid("haproxy") == haproxy
    assert tally.failed == 0, tally.failures
    assert tally.answered > RATE


def disrupt_gossip_lb(balancer: Host) -> None:
    """Restart, reload and kill gossip-lb. After each step it must recover and see the web server."""
    for command in ("restart", "reload", "kill", "stop", "start"):
        before = balancer.pid("gossip-lb")
        balancer.sh(f"kill -9 {before}" if command == "kill" else f"systemctl {command} gossip-lb")
        if command == "stop":
            continue
        is_same = command == "reload"
        eventually(
            lambda before=before, is_same=is_same: (
                (balancer.pid("gossip-lb") == before) == is_same
                and balancer.is_active("gossip-lb")
                and balancer.statuses().get("web") == "alive"
            ),
            what=f"gossip-lb is back after {command}",
        )


def test_site_recovers_after_all_hosts_were_powered_off(datacentre: Hosts, web: Host, balancer: Host) -> None:
    datacentre.power_cycle([web, balancer])
    eventually(lambda: serves(web, balancer), what="the site serves again")
    eventually(lambda: balancer.statuses().get("web") == "alive", what="the balancer sees the web server")


OWNERS = """
frontend www
    bind :80
    option idle-close-on-response
    default_backend nodes
backend nodes
    balance roundrobin
"""


@pytest.fixture(scope="module")
def edge(datacentre: Hosts, web: Host, key: str) -> Host:
    """A load balancer with a user-managed haproxy.cfg that HAProxy's group can read."""
    host = datacentre.boot("edge")
    host.sh(f"printf '%s' '{OWNERS}' >>{CONFIG}; chown root:haproxy {CONFIG}; chmod 640 {CONFIG}")
    host.sh("systemctl enable -q --now haproxy")
    settings = {key: value for key, value in BALANCER.items() if key.startswith("GOSSIP_RETRY")}
    host.install("gossip-lb", "lb", settings | {"GOSSIP_LB_BACKENDS": "nodes"}, key)
    eventually(lambda: serves(web, host, "edge"), what="the site serves")
    return host


@pytest.mark.soak
def test_user_managed_config_keeps_owner_and_mode_through_joins_leaves_kills_edits_and_restarts(
    web: Host, edge: Host
) -> None:
    def has(text: str) -> bool:
        return text in edge.sh(f"cat {CONFIG}")

    def is_in_force() -> bool:
        return web.execute("python3", "-c", EDITED) == "yes"

    eventually(lambda: has("server web "), what="the member is a server")
    disrupt_gossip_lb(edge)
    edge.sh(f"sed -i 's/    balance/    http-response set-header X-Edited yes\\n    balance/' {CONFIG}")
    eventually(is_in_force, what="the edit is in force")
    edge.sh("systemctl restart gossip-lb")
    eventually(lambda: edge.statuses().get("web") == "alive", what="it is back")
    assert edge.sh(f"stat -c '%U:%G %a' {CONFIG}") == "root:haproxy 640"
    assert "may not keep" not in edge.sh("journalctl -o cat -u gossip-lb")
    web.sh("systemctl stop gossip-agent")
    eventually(lambda: edge.statuses().get("web") == "left", what="it has left")
    web.sh("systemctl start gossip-agent")
    eventually(lambda: edge.statuses().get("web") == "alive", what="it is a member again")


@pytest.mark.soak
def test_unit_has_the_privileges_that_gossip_lb_needs(edge: Host) -> None:
    rights = edge.sh("systemctl show -P CapabilityBoundingSet gossip-lb")
    look = f"readlink /proc/{edge.pid('haproxy')}/cwd"  # which file it reads
    assert edge.sh(f"systemd-run -q --pipe -p CapabilityBoundingSet='{rights}' {look}") == "/"


@pytest.mark.soak
def test_web_server_is_drained_before_its_host_shuts_down(
    datacentre: Hosts, balancer: Host, key: str, images: Images
) -> None:
    second = datacentre.boot("web-2")
    second.sh("systemctl enable -q --now nginx")
    second.install("gossip-agent", "agent", AGENT, key)
    eventually(lambda: "web/web-2" in balancer.sh("journalctl -o cat -u gossip-lb"), what="it is a server")
    with requests_within(datacentre.network, ("lb", 80), RATE, images) as tally:
        second.stop(grace=60)
        eventually(lambda: balancer.statuses()["web-2"] == "left", what="it has left")
    assert tally.failed == 0, tally.failures


@pytest.mark.soak
def test_agent_joins_when_its_host_gets_an_address_late(web: Host, balancer: Host) -> None:
    row = web.sh("ip -o -4 address show eth0").split()
    address = row[row.index("inet") + 1]
    web.sh("cp /etc/gossip/agent.env /root/")
    web.sh(f"echo GOSSIP_BIND={address.split('/')[0]} >>/etc/gossip/agent.env; systemctl stop gossip-agent")
    web.sh(f"ip address del {address} dev eth0; systemctl start --no-block gossip-agent")
    # By default, systemd would have given up after five restarts.
    eventually(lambda: int(web.sh("systemctl show -P NRestarts gossip-agent")) > 25, 180, "a minute goes by")
    web.sh(f"ip address add {address} dev eth0")
    eventually(lambda: balancer.statuses().get("web") == "alive", what="it has joined")
    eventually(lambda: serves(web, balancer), what="the site serves again")
    web.sh("cp /root/agent.env /etc/gossip/; systemctl restart gossip-agent")


@pytest.mark.soak
def test_haproxy_that_gossip_lb_started_outlives_it(
    datacentre: Hosts, web: Host, balancer: Host, key: str, images: Images
) -> None:
    balancer.sh("systemctl disable -q --now haproxy gossip-lb")
    balancer.install("gossip-lb", "lb", BALANCER | STARTED_HERE, key)
    eventually(lambda: serves(web, balancer), what="the site serves")
    haproxy = balancer.sh("cat /etc/haproxy/.lb.haproxy")
    with requests_within(datacentre.network, ("lb", 80), RATE, images) as tally:
        disrupt_gossip_lb(balancer)
    assert balancer.sh("cat /etc/haproxy/.lb.haproxy") == haproxy
    assert tally.failed == 0, tally.failures
