"""The actions that a trial performs on a cluster.

Each action is a generator of (figure name, value) pairs. `benchmarks.comparison.figures` defines the names.
"""

import os
import random
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from statistics import median

from benchmarks.comparison.cluster import Agent, Cluster, TooLateError, TrialFailedError
from benchmarks.comparison.contender import ALIVE, FAILED, LEFT, environment
from benchmarks.comparison.proc import cpu_seconds, memory, traffic

Measurements = Iterator[tuple[str, float]]

JOIN_TIMEOUT = 90.0
PROPAGATION_TIMEOUT = 40.0
"""Timeout in seconds for a change to reach all agents.

An agent that gossip misses learns of the change by push/pull, which runs every 30 s or more.
"""
CALM = 8.0
"""Seconds after a join until its broadcasts have died down."""
MIN_AGENTS = 3
"""Number of agents that are never removed, because a suspicion needs other members to confirm it."""
PAUSE = (2.0, 3.0)
"""Range of the random delay before an action, in seconds.

The delay lets the previous action's broadcasts die down. With a constant delay, every action would start in
the same phase of the gossip interval.
"""
STARTS_PER_SECOND = 20
"""The rate at which agents are started, similar to containers when a service scales up."""
REST = 12.0
BUSY = 10.0
EVENTS_PER_SECOND = 10
MEMBERS_ROUNDS = 5
CROWD_LIMIT = 150.0
AFTERWARDS = 20.0
"""Seconds for which a large cluster is observed after converging, to check that it stays converged."""
HOGS_PER_CORE = 4
HOGGED = 60.0
RECOVERY_LIMIT = 120.0
NEVER = float("inf")
REPORT_IMPORTS = "PYTHONPROFILEIMPORTTIME"
IMPORTING = """
import contextlib, importlib, sys
for name in sys.argv[1:]:
    with contextlib.suppress(ImportError):
        importlib.import_module(name)
print(flush=True)
sys.stdin.read()
"""


def alone(cluster: Cluster) -> Measurements:
    """Measure how long one agent takes until its IPC responds, and how long the `members` command takes."""
    began = cluster.start()
    (agent,) = cluster.agents
    agent.connect().close()
    took, cpu = time.monotonic() - began, cpu_seconds(agent.pid)
    yield "start", took
    yield "start_cpu", cpu
    command, times = cluster.contender.members(agent.host), []
    for _ in range(MEMBERS_ROUNDS):
        began = time.monotonic()
        subprocess.run(command, stdout=subprocess.DEVNULL, env=environment(), check=True)
        times.append(time.monotonic() - began)
    yield "members", median(times)


def together(cluster: Cluster) -> Measurements:
    """Start all agents at once, and measure the time until every agent sees all others."""
    began = cluster.start()
    yield "together", max(cluster.until("all see all", cluster.sees_all, JOIN_TIMEOUT)) - began


def gently(cluster: Cluster) -> Measurements:
    """Start the agents one by one, and wait until every agent sees all others. This measures nothing."""
    cluster.start(STARTS_PER_SECOND)
    cluster.until("all see all", cluster.sees_all, JOIN_TIMEOUT)
    yield from ()


def calm(_: Cluster) -> Measurements:
    """Wait until pending broadcasts have died down."""
    time.sleep(CALM)
    yield from ()


def rest(cluster: Cluster) -> Measurements:
    """Measure the CPU time, traffic and memory of an idle cluster."""
    usage = UsageMeter(cluster)
    time.sleep(REST)
    usage.stop()
    yield "rest", usage.cpu / usage.agent_seconds * 60.0
    yield "rest_bytes", usage.ip_bytes / usage.agent_seconds
    used = [memory(agent.pid) for agent in cluster.agents]
    yield "private", median(one.private for one in used)
    yield "resident", median(one.resident for one in used)


def busy(cluster: Cluster) -> Measurements:
    """Measure the CPU time while user events are sent at a steady rate, through each agent in turn."""
    with ExitStack() as stack:
        clients = [stack.enter_context(agent.connect()) for agent in cluster.agents]
        usage = UsageMeter(cluster)
        for number in range(int(BUSY * EVENTS_PER_SECOND)):
            time.sleep(max(0.0, usage.began + number / EVENTS_PER_SECOND - time.monotonic()))
            clients[number % len(clients)].send_event(
                f"release-{number}", b"of the front page", coalesce=False
            )
        usage.stop()
    yield "busy", usage.cpu / usage.datagrams
    yield "busy_cpu", usage.cpu / usage.agent_seconds


def leave(cluster: Cluster) -> Measurements:
    """Make one agent leave gracefully, and measure the time until all others list it as left."""
    time.sleep(random.uniform(*PAUSE))
    leaving = _last_agent(cluster)
    try:
        with leaving.connect() as client:
            began = time.monotonic()
            client.leave()
        yield "leave", _propagation_time(cluster, leaving, LEFT, began)
    finally:
        leaving.end()


def crash(cluster: Cluster) -> Measurements:
    """Measure how long it takes to detect a killed agent whose host refuses connections."""
    yield "crash", _kill_and_detect(cluster)


def vanish(cluster: Cluster) -> Measurements:
    """Measure how long it takes to detect a killed agent whose host drops all packets."""
    yield "vanish", _kill_and_detect(cluster, "iptables", "-A", "INPUT", "-j", "DROP", "-d")


def crowd(cluster: Cluster) -> Measurements:
    """Start many agents, and measure the time until the first agent sees them all.

    The first agent represents a load balancer.
    """
    began = cluster.start(STARTS_PER_SECOND)
    first = cluster.agents[0]
    yield "crowd", _converged_at(cluster, [first], CROWD_LIMIT - (time.monotonic() - began)) - began
    time.sleep(AFTERWARDS)
    yield "crowd_failures", float(len(set().union(*(agent.log.failures for agent in cluster.agents))))
    with first.connect() as client:
        yield "crowd_seen", float(sum(member.status == ALIVE for member in client.members()))


def hogged(cluster: Cluster) -> Measurements:
    """Starve the agents of CPU for a while, and measure the time until the cluster has recovered.

    The cluster must still be converged `AFTERWARDS` seconds later. The agents run with idle priority while
    they are starved, because the kernel would otherwise give them their fair share of the CPU.
    """
    before = _failures(cluster)
    _schedule(cluster, os.SCHED_IDLE)
    spin = [sys.executable, "-c", "while True: pass"]
    hogs = [subprocess.Popen(spin) for _ in range(HOGS_PER_CORE * (os.cpu_count() or 1))]
    time.sleep(HOGGED)
    for hog in hogs:
        hog.kill()
        hog.wait()
    _schedule(cluster, os.SCHED_OTHER)
    ended = time.monotonic()
    _converged_at(cluster, cluster.agents, RECOVERY_LIMIT)
    time.sleep(AFTERWARDS)
    yield "hogged", max(0.0, _converged_at(cluster, cluster.agents, RECOVERY_LIMIT) - ended)
    yield "hogged_failures", float(_failures(cluster) - before)


def imports(cluster: Cluster) -> Measurements:
    """Measure the memory of a Python program that only imports the modules that our agents import."""
    os.environ[REPORT_IMPORTS] = "1"
    cluster.start()
    cluster.until("all see all", cluster.sees_all, JOIN_TIMEOUT)
    del os.environ[REPORT_IMPORTS]
    modules = dict.fromkeys(name for agent in cluster.agents for name in agent.log.imports)
    command = [sys.executable, "-c", IMPORTING, *modules]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment()
    ) as program:
        assert program.stdout is not None
        program.stdout.readline()
        yield "imports", memory(program.pid).private
        program.kill()


ACTS: dict[str, Callable[[Cluster], Measurements]] = {
    act.__name__: act
    for act in (alone, together, gently, calm, rest, busy, leave, crash, vanish, crowd, hogged, imports)
}


class UsageMeter:
    """Measures the CPU time and traffic of a cluster, from construction until `stop` is called."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.began = time.monotonic()
        self._traffic, self._cpu = traffic(), self._busy()

    def stop(self) -> None:
        """End the measurement and store the results in the attributes."""
        carried = traffic().since(self._traffic)
        self.datagrams, self.ip_bytes = carried.datagrams, carried.ip_bytes
        self.cpu = self._busy() - self._cpu  # seconds
        self.agent_seconds = (time.monotonic() - self.began) * len(self._cluster.agents)

    def _busy(self) -> float:
        return sum(cpu_seconds(agent.pid) for agent in self._cluster.agents)


def _kill_and_detect(cluster: Cluster, *firewall_command: str) -> float:
    """Kill one agent, and return the seconds until the last of the others has marked it as failed.

    If `firewall_command` is given, it is run before the kill, with the agent's address as its last argument.
    """
    time.sleep(random.uniform(*PAUSE))
    victim = _last_agent(cluster)
    try:
        if firewall_command:
            subprocess.run([*firewall_command, victim.host], check=True)
        began = time.monotonic()
        victim.process.kill()
        return _propagation_time(cluster, victim, FAILED, began)
    finally:
        victim.end()


def _last_agent(cluster: Cluster) -> Agent:
    if len(cluster.agents) <= MIN_AGENTS:
        raise TrialFailedError(f"only {len(cluster.agents)} agents are left: too few to remove another")
    return cluster.agents.pop()


def _propagation_time(cluster: Cluster, member: Agent, state: str, since: float) -> float:
    try:
        return cluster.propagation_time(member.name, state, since, PROPAGATION_TIMEOUT)
    except TooLateError:
        return NEVER


def _converged_at(cluster: Cluster, observers: Sequence[Agent], limit: float) -> float:
    """Return the time since which all `observers` see all agents, or `NEVER` after `limit` seconds."""
    try:
        return max(cluster.until("all see all", cluster.sees_all, limit, observers))
    except TooLateError:
        return NEVER


def _schedule(cluster: Cluster, policy: int) -> None:
    for agent in cluster.agents:
        for thread in Path(f"/proc/{agent.pid}/task").iterdir():
            with suppress(ProcessLookupError):
                os.sched_setscheduler(int(thread.name), policy, os.sched_param(0))


def _failures(cluster: Cluster) -> int:
    return sum(len(agent.log.failures) for agent in cluster.agents)
