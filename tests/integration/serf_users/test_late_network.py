"""Agents find each other, as under Serf, if the network, their address or their peer comes late.

Each agent has its own network namespace. The tests are slow, because multicast DNS searches once a minute.
"""

import socket
import time
from contextlib import suppress
from itertools import product

import pytest

from tests.integration.serf_users.programs import with_both
from tests.support import forked
from tests.support.agents import OURS
from tests.support.isolation import network_namespace
from tests.support.netns import run
from tests.support.waiting import eventually

pytestmark = [pytest.mark.system, pytest.mark.needs("netns", "ipv6"), pytest.mark.timeout(600)]

MEETING_TIMEOUT = 150.0
FIRST_SEARCHES = 20.0
"""Seconds in which a starting agent searches several times by multicast DNS."""
ROUTE = "ip route add default dev eth0"
FAULTS = {
    "network": (
        "iptables -A INPUT -i eth0 -j DROP; ip6tables -A INPUT -i eth0 -j DROP",
        "iptables -F; ip6tables -F",
    ),
    "link": ("ip link set eth0 down", f"ip link set eth0 up; {ROUTE}"),
    "address": ("ip -4 address flush dev eth0", f"ip address add $HOST/24 dev eth0; {ROUTE}"),
    "peer": ("true", "true"),
}
"""The commands that begin and end each fault on a host."""


class Host:
    """A host whose agent listens on all addresses. A supervisor restarts the agent if it exits."""

    def __init__(self, net, name, program):
        self.namespace, self.host = net.place()
        self.flags = ()
        self.agent = None
        self._net, self._name, self._program = net, name, program

    def sh(self, script):
        run("ip", "netns", "exec", self.namespace, "env", f"HOST={self.host}", "sh", "-ec", script)

    def supervise(self):
        if self.agent is None or self.agent.process.poll() is not None:
            options = {"program": self._program, "after": self, "waits": False}
            self.agent = self._net.start(self._name, "-bind=0.0.0.0", *self.flags, **options)

    def has_met_the_other(self):
        self.supervise()
        return self.agent.statuses() == {"a": "alive", "b": "alive"}


def cases(*ways):
    """Only the commonest case is a system test."""
    for way, fault in product(ways, FAULTS):
        is_common = (way, fault) == ("discover", "network")
        yield pytest.param(way, fault, marks=() if is_common else pytest.mark.soak)


@with_both
@pytest.mark.parametrize(("way", "fault"), list(cases("discover", "retry-join")))
def test_agents_meet_after_the_fault_has_ended(net, tmp_path, program, way, fault, show):
    show(f"met after {meet(net, tmp_path, program, way, fault):.0f} s")


@pytest.mark.parametrize(("way", "fault"), list(cases("snapshot")))
def test_agent_rejoins_from_its_snapshot_after_the_fault_has_ended(net, tmp_path, way, fault, show):
    """Serf contacts the members of its snapshot only once, so there is nothing to compare."""
    show(f"met after {meet(net, tmp_path, OURS, way, fault):.0f} s")


def meet(net, tmp_path, program, way, fault):
    """Start two agents during `fault`, and return the seconds from its end until they have met."""
    hosts = first, second = Host(net, "a", program), Host(net, "b", program)
    (tmp_path / "snapshot").write_text(f"alive: b {second.host}:7946\n")
    first.flags, second.flags = {
        "discover": (["-discover=web"], ["-discover=web"]),
        "retry-join": ([f"-retry-join={second.host}", "-retry-interval=1s"], []),
        "snapshot": ([f"-snapshot={tmp_path}/snapshot"], []),
    }[way]
    begin, end = FAULTS[fault]
    for host in hosts:
        host.sh(begin)
    for host in [first] if fault == "peer" else hosts:
        host.supervise()
    time.sleep(FIRST_SEARCHES if way == "discover" else 3)  # the duration of the fault
    for host in reversed(hosts):
        host.sh(end)
        host.supervise()
    return eventually(lambda: all(host.has_met_the_other() for host in hosts), MEETING_TIMEOUT)


@pytest.fixture
def listener(net):
    """A socket on another host that receives multicast DNS."""
    with network_namespace():
        forked.enter(net.place()[0])
        made = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    with made:
        made.bind(("", 5353))
        made.setsockopt(
            socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton("224.0.0.251") + bytes(4)
        )
        made.settimeout(1)
        yield made


def listen(listener, seconds):
    """Return the times of the searches and of the responses, in seconds from now."""
    start, searches, responses = time.monotonic(), [], []
    while time.monotonic() - start < seconds:
        with suppress(TimeoutError):
            is_response = listener.recv(2000)[2] & 0x80
            (responses if is_response else searches).append(round(time.monotonic() - start))
    return searches, responses


def warnings(agent):
    lines = agent.log.read_text().splitlines()
    return [line for line in lines if "level=info" not in line and "not encrypted" not in line]


@pytest.mark.soak
def test_lone_agent_warns_once_and_searches_once_a_minute(net, listener, show):
    agent = net.start("a", "-discover=web")
    listen(listener, 2 * FIRST_SEARCHES)
    searches, _ = listen(listener, 175)
    show(f"searches at {searches} s")
    assert 1 <= len(searches) <= 3
    (warning,) = warnings(agent)
    assert "no other member yet" in warning


@pytest.mark.soak
def test_members_do_not_respond_to_each_others_searches(net, listener):
    agents = [net.start(name, "-discover=web") for name in "abc"]
    eventually(lambda: all(len(agent.members()) == 3 for agent in agents), what="one cluster")
    listen(listener, 2 * FIRST_SEARCHES)
    searches, responses = listen(listener, 115)
    assert 1 <= len(searches) <= 2 * len(agents)
    assert not responses
    assert not any(map(warnings, agents))
