"""Measures user events and tag changes that the agents send in turn, at a steady rate.

The schedule does not wait for a change to arrive, nor for an agent's response. The changes of the first
`WARM_UP` seconds are not counted, because a cluster that has been quiet may send a burst faster.
"""

import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import cycle, islice
from typing import NamedTuple

from benchmarks.comparison import costs
from benchmarks.comparison.cluster import Agent, Cluster
from benchmarks.comparison.contender import UPDATED
from benchmarks.comparison.figures import Measurements
from gossip.ipc.client import Client

WARM_UP = 2
TIMEOUT = 3.0
"""Seconds after which gossip has missed a member. That member must then wait for a push/pull."""
LOSS = 0.05
BUSY_RATE = 10


class Change(NamedTuple):
    """One user event or tag change."""

    sender: Agent
    name: str
    sent_at: float


def events(cluster: Cluster, figure: str, rate: int, seconds: int) -> Measurements:
    """Measure the time until each user event has reached a subscriber on every agent."""
    with _sending(cluster, _send_event, rate, seconds) as changes:
        time.sleep(seconds)
    for change in changes:
        yield figure, _event_time(cluster, change)


def busy(cluster: Cluster, seconds: int) -> Measurements:
    """Measure ten user events per second, and what they cost."""
    with _sending(cluster, _send_event, BUSY_RATE, seconds) as changes:
        yield from costs.usage(cluster, "busy", seconds)
    for change in changes:
        yield "event_10", _event_time(cluster, change)


def tags(cluster: Cluster, figure: str, rate: int, seconds: int) -> Measurements:
    """Measure the time until all other agents have logged each tag change.

    Serf's log names the member, but not its tags. So the times are exact only if no agent has two turns
    within `TIMEOUT`, which takes 30 agents at ten changes per second.
    """
    with _sending(cluster, _change_tag, rate, seconds) as changes:
        time.sleep(seconds)
    for sender, _, sent_at in changes:
        yield figure, cluster.logged_by_all(sender, UPDATED, sent_at, sent_at + TIMEOUT) - sent_at


def lose_datagrams() -> None:
    """From now on, drop the fraction `LOSS` of all datagrams in the trial's network namespace, at random."""
    rule = f"INPUT -p udp -m statistic --mode random --probability {LOSS} -j DROP"
    subprocess.run(["iptables", "-A", *rule.split()], check=True)


@contextmanager
def _sending(
    cluster: Cluster, send: Callable[[Client, str], None], rate: int, seconds: int
) -> Iterator[list[Change]]:
    """Send changes in the background. The block begins after the warm-up. Its end fills the yielded list."""

    def take_turn(agent: Agent, due: float) -> Change:
        time.sleep(max(0.0, due - time.monotonic()))
        change = Change(agent, f"release-{due:.2f}", time.monotonic())
        send(clients[agent], change.name)
        return change

    changes: list[Change] = []
    for agent in cluster.agents:
        agent.follow_events()
    with ExitStack() as stack:
        clients = {agent: stack.enter_context(agent.connect()) for agent in cluster.agents}
        threads = {agent: stack.enter_context(ThreadPoolExecutor(1)) for agent in cluster.agents}
        began = time.monotonic()
        senders = enumerate(islice(cycle(cluster.agents), (WARM_UP + seconds) * rate))
        turns = [threads[agent].submit(take_turn, agent, began + number / rate) for number, agent in senders]
        time.sleep(WARM_UP)
        yield changes
        sent = [turn.result() for turn in turns]
    changes += sent[WARM_UP * rate :]


def _send_event(client: Client, name: str) -> None:
    client.send_event(name, b"of the front page", coalesce=False)


def _change_tag(client: Client, value: str) -> None:
    client.change_tags({"release": value})


def _event_time(cluster: Cluster, change: Change) -> float:
    arrived_at = cluster.latest(lambda agent: agent.events.get(change.name), change.sent_at + TIMEOUT)
    return arrived_at - change.sent_at
