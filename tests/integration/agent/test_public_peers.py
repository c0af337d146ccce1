"""A listener without a secret serves only private peers. Documentation addresses stand for the internet."""

import sys

import pytest

from gossip.wire.address import pack_address
from gossip.wire.codec import encode
from gossip.wire.messages import Alive
from tests.integration.agent.keys_harness import OLD
from tests.support import forked
from tests.support.agents import OURS, SERF
from tests.support.waiting import TIMEOUT, eventually

pytestmark = pytest.mark.needs("netns")

SITE, OUTSIDER = "198.51.100.10", "198.51.100.77"
IGNORED = "ignoring a peer with a public address"
FETCH = (
    "import http.client as h, sys; c = h.HTTPConnection(sys.argv[1], 7374); "
    "c.request('GET', sys.argv[2], headers={'Authorization': sys.argv[3]}); print(c.getresponse().status)"
)
SEND = (
    "import socket, sys; s = socket.socket(type=socket.SOCK_DGRAM); "
    "s.sendto(bytes.fromhex(sys.argv[1]), (sys.argv[2], 7946))"
)
PASSWORD = "Basic YW5uOnNlY3JldA=="


def address(host):
    return [f"addr add {host}/64 dev eth0 nodad" if ":" in host else f"addr add {host}/24 dev eth0"]


def bind(host):
    return f"-bind=[{host}]:7946" if ":" in host else f"-bind={host}"


def have_met(*agents):
    return all(list(agent.statuses().values()) == ["alive"] * len(agents) for agent in agents)


def start_site(net, *options):
    """Start an agent that listens on a private and a public address."""
    return net.start("lb", "-bind=0.0.0.0", *options, network=address(SITE))


def outside_namespace(net):
    return net.start("outside", network=address(OUTSIDER)).namespace


@pytest.mark.parametrize(
    "program", [OURS, pytest.param(SERF, marks=pytest.mark.needs("serf"))], ids=["ours", "serf"]
)
def test_outsider_neither_joins_nor_learns_the_members(net, program):
    site = start_site(net)
    web = net.start("web", f"-retry-join={site.host}")
    key = ["-encrypt=none"] if program == OURS else []
    outsider = net.start("outsider", bind(OUTSIDER), *key, program=program, network=address(OUTSIDER))
    eventually(lambda: have_met(site, web), TIMEOUT, "the private members to meet")
    assert outsider.run("join", SITE).returncode == 1
    assert set(outsider.members()) == {"outsider"}
    assert set(site.members()) == {"lb", "web"}
    eventually(lambda: IGNORED in site.log.read_text(), TIMEOUT, "the log line")
    assert f"lb has no key, so it has ignored these public addresses: {OUTSIDER}" in site.run("doctor").stdout


def test_outsiders_datagram_changes_nothing(net):
    site = start_site(net)
    outside = outside_namespace(net)
    for name, to in (("outsider", SITE), ("insider", site.host)):
        alive = Alive(
            incarnation=1,
            node=name,
            addr=pack_address("10.99.0.200"),
            port=7946,
            meta=b"",
            versions=bytes([1, 5, 2, 2, 5, 4]),
        )
        assert (
            forked.run([sys.executable, "-c", SEND, encode(alive).hex(), to], TIMEOUT, outside).returncode
            == 0
        )
    eventually(lambda: "insider" in site.members(), TIMEOUT, "the private datagram")
    assert "outsider" not in site.members()


@pytest.mark.needs("serf")
@pytest.mark.parametrize(
    ("prefix", "ours", "serfs"),
    [
        ("192.168.7.", [], []),
        ("100.64.7.", [], []),
        pytest.param("fd00:7::", [], [], marks=pytest.mark.needs("ipv6")),
        ("203.0.113.", [f"-encrypt={OLD}"], [f"-encrypt={OLD}"]),
        ("203.0.113.", ["-encrypt=none"], []),
        pytest.param("2001:db8::", ["-encrypt=none"], [], marks=pytest.mark.needs("ipv6")),
    ],
)
def test_cluster_with_serf_forms(net, prefix, ours, serfs):
    first, second = f"{prefix}1", f"{prefix}2"
    agent = net.start("ours", bind(first), *ours, network=address(first))
    serf = net.start("serf", bind(second), *serfs, program=SERF, network=address(second))
    assert serf.run("join", bind(first).removeprefix("-bind=")).returncode == 0
    eventually(lambda: have_met(agent, serf), TIMEOUT, "the agents to meet")
    eventually(lambda: agent.run("reachability").returncode == 0, TIMEOUT, "an ack over UDP")


@pytest.mark.parametrize("flag", ["-bind", "-advertise"])
def test_agent_without_a_key_does_not_advertise_a_public_address(net, flag):
    agent = net.start("web", f"{flag}={SITE}", network=address(SITE), waits=False)
    assert agent.wait(TIMEOUT) == 2
    (line,) = agent.log.read_text().splitlines()
    assert f"cannot advertise the public address {SITE} without a key" in line
    assert "--encrypt-file" in line


def test_agent_without_a_key_says_why_it_cannot_use_a_public_seed(net):
    start_site(net, "-encrypt=none")
    agent = net.start("web", f"-retry-join={SITE}", network=address(OUTSIDER))
    eventually(lambda: "join failed" in agent.log.read_text(), TIMEOUT, "the first attempt")
    first = next(line for line in agent.log.read_text().splitlines() if "join failed" in line)
    assert "an agent without a key talks only to private addresses" in first
    assert set(agent.members()) == {"web"}


def test_rpc_without_a_token_serves_private_hosts_and_its_own_host(net):
    def gossip(namespace, host, command, *words):
        return forked.run([*OURS, command, f"--rpc-addr={host}:7373", *words], TIMEOUT, namespace)

    site = net.start("lb", f"-encrypt={OLD}", "-rpc-addr=0.0.0.0:7373", network=address(SITE), waits=False)
    eventually(lambda: gossip(site.namespace, SITE, "members").returncode == 0, TIMEOUT, "the own host")
    outside = outside_namespace(net)
    done = gossip(outside, SITE, "members")
    assert (done.returncode, done.stdout) == (1, "")
    assert "serves only private addresses" in done.stderr
    assert gossip(outside, site.host, "event", "deploy").returncode == 0
    assert gossip(outside, site.host, "keys", "--list").returncode == 1


def test_rpc_with_a_token_serves_a_public_client(net):
    net.start("lb", "-rpc-auth=t", "-rpc-addr=0.0.0.0:7373", network=address(SITE), waits=False)
    line = [*OURS, "event", f"--rpc-addr={SITE}:7373", "--rpc-auth=t", "deploy"]
    outside = outside_namespace(net)
    eventually(lambda: forked.run(line, TIMEOUT, outside).returncode == 0, TIMEOUT, "the event")


@pytest.mark.parametrize(("password", "with_password", "private"), [("", 403, 200), ("ann:secret", 200, 401)])
def test_dashboard_serves_a_public_client_only_with_a_password(
    net, monkeypatch, password, with_password, private
):
    def status(host, path, authorization=""):
        return int(
            forked.run([sys.executable, "-c", FETCH, host, path, authorization], TIMEOUT, outside).stdout
        )

    outside = outside_namespace(net)
    monkeypatch.setenv("GOSSIP_HTTP_AUTH", password)
    site = start_site(net, "-http=:7374")
    for path in ("/", "/metrics", "/v1/members"):
        assert status(SITE, path, PASSWORD) == with_password
        assert status(site.host, path) == private
    assert status(SITE, "/healthz") == 200
