"""Measures what agents cost: the time of a start, CPU time, traffic and memory."""

import subprocess
import time

from benchmarks.comparison.cluster import Cluster
from benchmarks.comparison.contender import environment
from benchmarks.comparison.figures import Measurements
from benchmarks.comparison.proc import cpu_seconds, ip_bytes, memory

WINDOWS = 3
"""The number of consecutive periods in which CPU time and traffic are sampled."""


def start(cluster: Cluster) -> Measurements:
    """Measure how long a new agent takes until its IPC responds, and how long the `members` command takes."""
    began = time.monotonic()
    agent = cluster.launch(None)
    agent.connect().close()
    yield "start", time.monotonic() - began
    command = cluster.contender.members(agent.host)
    began = time.monotonic()
    subprocess.run(command, stdout=subprocess.DEVNULL, env=environment(), check=True)
    yield "members", time.monotonic() - began
    cluster.agents.pop().end()


def rest(cluster: Cluster, seconds: float) -> Measurements:
    """Measure the CPU time, traffic and memory of an idle cluster."""
    yield from usage(cluster, "rest", seconds)
    for agent in cluster.agents:
        used = memory(agent.pid)
        yield "private", used.private
        yield "resident", used.resident


def usage(cluster: Cluster, prefix: str, seconds: float) -> Measurements:
    """Measure the CPU time and the traffic per agent and second, during the next `seconds`."""
    for _ in range(WINDOWS):
        began, cpu, traffic = time.monotonic(), _cpu_seconds(cluster), ip_bytes()
        time.sleep(seconds / WINDOWS)
        agent_seconds = (time.monotonic() - began) * len(cluster.agents)
        yield f"{prefix}_cpu", (_cpu_seconds(cluster) - cpu) / agent_seconds
        yield f"{prefix}_bytes", (ip_bytes() - traffic) / agent_seconds


def _cpu_seconds(cluster: Cluster) -> float:
    return sum(cpu_seconds(agent.pid) for agent in cluster.agents)
