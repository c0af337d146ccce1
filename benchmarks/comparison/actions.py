"""The actions that a trial performs on a cluster.

Each action is a generator of (figure name, value) pairs. `benchmarks.comparison.figures` defines the names.
"""

import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from random import Random
from statistics import median

from benchmarks.comparison.cluster import SEED, Agent, Cluster, TooLateError, TrialFailedError
from benchmarks.comparison.contender import ALIVE, FAILED, LEFT, UPDATED, environment
from benchmarks.comparison.proc import cpu_seconds, memory, traffic
from benchmarks.comparison.simulated import LAN, broadcasts
from gossip.ipc.client import Client

Measurements = Iterator[tuple[str, float]]

JOIN_TIMEOUT = 90.0
PROPAGATION_TIMEOUT = 40.0
"""Timeout in seconds for a change to reach all agents.

An agent that gossip misses learns of the change by push/pull, which runs every 30 s or more.
"""
CALM = 4.0
"""Seconds after a join until its broadcasts have died down."""
MIN_AGENTS = 3
"""Number of agents that are never removed, because a suspicion needs other members to confirm it."""
PAUSE = (1.0, 1.4)
"""Range of the random delay before an action, in seconds.

The delay lets the previous action's broadcasts die down. With a constant delay, every action would start in
the same phase of the gossip interval.
"""
STARTS_PER_SECOND = 20
"""The rate at which agents are started, similar to containers when a service scales up."""
REST = 10.0
BUSY = 10.0
BUSY_WARM_UP = 2.0
"""Seconds of events before the measurement, so that it covers the steady state."""
EVENTS_PER_SECOND = 10
MEMBERS_ROUNDS = 5
CROWD_LIMIT = 150.0
AFTERWARDS = 10.0
"""Seconds for which a large cluster is observed after converging, to check that it stays converged."""
HOGS_PER_CORE = 4
HOGGED = 60.0
RECOVERY_LIMIT = 120.0
NEVER = float("inf")
RNG = Random()
SIMULATED_LOSS = 0.05
SIMULATED_BROADCASTS = 9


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
    cluster.until("the seed sees all", cluster.sees_all, JOIN_TIMEOUT, cluster.agents[:1])
    time.sleep(PAUSE[1])
    for agent in cluster.agents:
        if cluster.sees_all(agent) is None:  # gossip has missed it, and its next push/pull may take a minute
            with agent.connect() as client:
                client.join([SEED])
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
        _send_events(clients, BUSY_WARM_UP)
        usage = UsageMeter(cluster)
        _send_events(clients, BUSY)
        usage.stop()
    yield "busy", usage.cpu / usage.datagrams
    yield "busy_cpu", usage.cpu / usage.agent_seconds


def event(cluster: Cluster) -> Measurements:
    """Send a user event, and measure the time until it has appeared on the event stream of every agent."""
    for agent in cluster.agents:
        agent.follow_events()
    with RNG.choice(cluster.agents).connect() as client:
        began = _pause()
        client.send_event("release", b"of the front page", coalesce=False)

        def arrived_at(agent: Agent) -> float | None:
            return agent.event_at if agent.event_at >= began else None

        try:
            yield "event", max(cluster.until("the event", arrived_at, PROPAGATION_TIMEOUT)) - began
        except TooLateError:
            yield "event", NEVER


def tags(cluster: Cluster) -> Measurements:
    """Change the tags of one agent, and measure the time until all others have the new tags."""
    agent = RNG.choice(cluster.agents)
    with agent.connect() as client:
        began = _pause()
        client.change_tags({"release": f"{began:.0f}"})
        yield "tags", _propagation_time(cluster, agent, UPDATED, began)


def join(cluster: Cluster) -> Measurements:
    """Make a running agent join, and measure the time until it and all others know of each other."""
    if len(cluster.agents) == cluster.size:
        list(leave(cluster))
    agent = cluster.launch(None)
    with agent.connect() as client:
        began = _pause()
        client.join([SEED])
        took = _propagation_time(cluster, agent, ALIVE, began)
        yield "join", max(took, _converged_at(cluster, [agent], PROPAGATION_TIMEOUT) - began)


def leave(cluster: Cluster) -> Measurements:
    """Make one agent leave gracefully, and measure the time until all others list it as left."""
    with _removed(cluster, 1) as (leaving,), leaving.connect() as client:
        began = _pause()
        client.leave()
        yield "leave", _propagation_time(cluster, leaving, LEFT, began)


def crash(cluster: Cluster) -> Measurements:
    """Measure how long it takes to detect a killed agent whose host refuses connections."""
    yield "crash", _kill_and_detect(cluster, 1)


def vanish(cluster: Cluster) -> Measurements:
    """Measure how long it takes to detect a killed agent whose host drops all packets."""
    yield "vanish", _kill_and_detect(cluster, 1, "iptables", "-A", "INPUT", "-j", "DROP", "-d")


def quarter(cluster: Cluster) -> Measurements:
    """Kill a quarter of the agents at once, and measure the time until the others have detected them all."""
    yield "quarter", _kill_and_detect(cluster, max(1, cluster.size // 4))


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


def simulated(cluster: Cluster) -> Measurements:
    """Measure tag changes in a simulated cluster of the same size. This starts no agents."""
    for outcome in broadcasts(LAN, cluster.size, SIMULATED_LOSS, SIMULATED_BROADCASTS):
        yield "simulated", outcome.seconds


ACTS: dict[str, Callable[[Cluster], Measurements]] = {
    act.__name__: act
    for act in (
        *(event, tags, join, leave, crash, vanish, quarter, simulated),
        *(alone, together, crowd, rest, busy, hogged, gently, calm),
    )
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


def _send_events(clients: Sequence[Client], seconds: float) -> None:
    began = time.monotonic()
    for number in range(int(seconds * EVENTS_PER_SECOND)):
        clients[number % len(clients)].send_event(f"release-{number}", b"of the front page", coalesce=False)
        time.sleep(max(0.0, began + (number + 1) / EVENTS_PER_SECOND - time.monotonic()))


def _pause() -> float:
    """Wait for the previous broadcasts to die down, and return the time."""
    time.sleep(RNG.uniform(*PAUSE))
    return time.monotonic()


def _kill_and_detect(cluster: Cluster, count: int, *firewall_command: str) -> float:
    """Kill `count` agents, and return the seconds until all others have marked them all as failed.

    If `firewall_command` is given, it is run before each kill, with the agent's address as its last argument.
    """
    with _removed(cluster, count) as victims:
        began = _pause()
        for victim in victims:
            if firewall_command:
                subprocess.run([*firewall_command, victim.host], check=True)
            victim.process.kill()
        return max(_propagation_time(cluster, victim, FAILED, began) for victim in victims)


@contextmanager
def _removed(cluster: Cluster, count: int) -> Iterator[list[Agent]]:
    """Fill the cluster up to its size, and take out `count` agents. They are killed afterwards.

    These are the oldest agents apart from the seed, so that none is still busy with its own join.
    """
    if cluster.size - count < MIN_AGENTS:
        raise TrialFailedError(f"cannot remove {count} of {cluster.size} agents: {MIN_AGENTS} must remain")
    while len(cluster.agents) < cluster.size:
        list(join(cluster))
    removed = [cluster.agents.pop(1) for _ in range(count)]
    try:
        yield removed
    finally:
        for agent in removed:
            agent.end()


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
