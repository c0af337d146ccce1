"""Changes a running agent's IP address, and checks that both our agents and Serf learn the new address."""

import signal
import time

import pytest

from tests.support.agents import OURS, SERF
from tests.support.netns import NamespacedAgent, Namespaces, run
from tests.support.waiting import TIMEOUT, eventually

pytestmark = [
    pytest.mark.system,
    pytest.mark.needs("netns"),
    pytest.mark.timeout(300),
]

STEP_TIMEOUT = 15.0
"""Timeout in seconds for steps that take at most 5 s on an idle machine."""
DETECTION_TIMEOUT = 60.0
"""Timeout in seconds for our agents to find the old address dead and verify the new one (about 6 s)."""
SERF_TIMEOUT = 120.0
"""Timeout in seconds for Serf to forget the old address, after its gossip-to-the-dead time (about 22 s)."""


def readdress(agent: NamespacedAgent, old: str, new: str, *, away: float = 0.0) -> None:
    """Replace the address in the agent's namespace, leaving it without an address for `away` seconds."""
    run("ip", "-n", agent.namespace, "addr", "del", f"{old}/24", "dev", "eth0")
    time.sleep(away)
    run("ip", "-n", agent.namespace, "addr", "add", f"{new}/24", "dev", "eth0")


def shown(agent: NamespacedAgent, name: str) -> tuple[str, str]:
    """Return the address and status that `agent` reports for the member `name`."""
    row = agent.members().get(name)
    return (row.address, row.status) if row else ("", "")


def cluster_of(net: Namespaces, *programs: tuple[str, ...]) -> tuple[NamespacedAgent, list[NamespacedAgent]]:
    mover = net.start("mover", "-profile=local", "-bind=0.0.0.0")
    others = [
        net.start(f"other-{number}", "-profile=local", f"-join={mover.host}", program=program)
        for number, program in enumerate(programs)
    ]
    everybody = [mover, *others]
    eventually(lambda: all(len(agent.members()) == len(everybody) for agent in everybody), 30, "a cluster")
    return mover, others


@pytest.mark.parametrize("away", [0.0, pytest.param(6.0, marks=pytest.mark.soak)])
def test_our_peers_find_an_agent_at_its_new_address(net, away):
    mover, others = cluster_of(net, OURS, OURS)
    readdress(mover, mover.host, "10.99.0.200", away=away)
    eventually(lambda: "address changed" in mover.log.read_text(), STEP_TIMEOUT, "the change to be noticed")
    assert shown(mover, "mover") == ("10.99.0.200:7946", "alive")
    for other in others:
        eventually(
            lambda o=other: shown(o, "mover") == ("10.99.0.200:7946", "alive"),
            DETECTION_TIMEOUT,
            "the new address",
        )
    assert set(mover.statuses().values()) == {"alive"}
    assert mover.process.poll() is None
    mover.signal(signal.SIGTERM)
    assert mover.wait(TIMEOUT) == 0
    eventually(lambda: shown(others[0], "mover")[1] == "left", STEP_TIMEOUT, "its leave from the new address")


@pytest.mark.serf
@pytest.mark.soak
def test_real_serf_follows_when_it_has_forgotten_the_old_address(net):
    mover, (serf, ours) = cluster_of(net, SERF, OURS)
    readdress(mover, mover.host, "10.99.0.200")
    eventually(
        lambda: shown(ours, "mover") == ("10.99.0.200:7946", "alive"), DETECTION_TIMEOUT, "ours to follow"
    )
    eventually(lambda: shown(serf, "mover") == ("10.99.0.200:7946", "alive"), SERF_TIMEOUT, "Serf to follow")
    assert mover.process.poll() is None
