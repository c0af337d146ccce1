"""Migrates a cluster from Serf to our agent and back, one host at a time, keeping names and addresses."""

import json
import signal
import subprocess

import pytest

from tests.support.agents import OURS, SERF
from tests.support.netns import NamespacedAgent, Namespaces
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.system,
    pytest.mark.needs("netns"),
    pytest.mark.serf,
    pytest.mark.timeout(400),
]

SIZE = 5
TIMEOUT = 70.0
"""A Serf agent that gossip has missed needs a push/pull, which happens every 30 s."""
NAMES = {SERF: "serf", OURS: "ours"}


def start(net: Namespaces, name: str, program: tuple[str, ...], **options: object) -> NamespacedAgent:
    """Start an agent the way an init system would: bound to all addresses, with two other agents as seeds."""
    seeds = [f"-retry-join={agent.host}" for agent in net.agents[:SIZE] if agent.name != name][:2]
    return net.start(
        name, "-bind=0.0.0.0", "-rpc-addr=127.0.0.1:7373", f"-tag=by={NAMES[program]}", *seeds,
        program=program, waits=False,
        log=f"{name}-{NAMES[program]}-{len(net.agents)}", **options,
    )  # fmt: skip


def listed_members(agent: NamespacedAgent) -> dict[str, tuple[str, str, str]]:
    """Return each member's status, address and implementation, as reported by `serf members`."""
    command = ["ip", "netns", "exec", agent.namespace, *SERF, "members", "-format=json"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
    rows = json.loads(done.stdout)["members"] if done.returncode == 0 else []
    return {row["name"]: (row["status"], row["addr"], row["tags"].get("by", "")) for row in rows}


def test_cluster_migrates_from_serf_to_our_agent_and_back(net):
    site = {f"m{number}": start(net, f"m{number}", SERF) for number in range(SIZE)}
    expected = {name: ("alive", f"{agent.host}:7946", "serf") for name, agent in site.items()}
    eventually(lambda: all(listed_members(agent) == expected for agent in site.values()), 30, "a cluster")
    for program in (OURS, SERF):
        for name, former in list(site.items()):
            former.signal(signal.SIGTERM)
            former.wait(TIMEOUT)
            site[name] = start(net, name, program, after=former)
            expected[name] = ("alive", f"{former.host}:7946", NAMES[program])
            for agent in site.values():
                eventually(
                    lambda it=agent: listed_members(it) == expected,
                    TIMEOUT,
                    lambda it=agent, new=name: f"{it.name} to show the new {new}: {listed_members(it)}",
                )
    logs = "".join(agent.log.read_text(errors="replace") for agent in net.agents)
    assert "conflict" not in logs.lower()
