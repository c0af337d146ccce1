"""Measures network faults on a site: how soon hosts return, and which healthy servers are removed."""

import random
import subprocess
import time
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor

from benchmarks.comparison.cluster import POLL_INTERVAL, Agent
from benchmarks.comparison.contender import ALIVE, FAILED
from benchmarks.comparison.figures import Measurements
from benchmarks.comparison.load import open_loop
from benchmarks.comparison.membership import REQUESTS, REQUESTS_PER_SECOND
from benchmarks.comparison.network import plug_in, unplug
from benchmarks.comparison.site import PROXY_PORT, Site

SHORT_OUTAGE = 5
SPACING = 7.0
"""Mean seconds between the starts of two outages. Only the short outages do not overlap."""
RETURN_TIMEOUT = 60.0
LATE_FAILURE_TIME = 5.0
"""Seconds after a repair in which the member may still be declared failed."""
FAULT_TIME = 60.0


def outages(site: Site, seconds: int, samples: int) -> Measurements:
    """Unplug `samples` hosts in turn, each for `seconds`, while clients send requests."""
    victims, observers = site.cluster.agents[:samples], site.cluster.agents[samples:]

    def take_turn(number: int) -> list[tuple[str, float]]:
        time.sleep(number * SPACING + random.uniform(0.0, 1.0))
        return list(_outage(site, victims[number], seconds, observers))

    load = open_loop((site.address, PROXY_PORT), REQUESTS_PER_SECOND, REQUESTS)
    with load, ThreadPoolExecutor(samples) as threads:
        for measured in threads.map(take_turn, range(samples)):
            yield from measured


def _outage(site: Site, victim: Agent, seconds: int, observers: Sequence[Agent]) -> Measurements:
    def listed_at(observer: Agent) -> float | None:
        failed_at = observer.log.since(victim.name, FAILED, began)
        return repaired if failed_at is None else observer.log.since(victim.name, ALIVE, failed_at)

    began = time.monotonic()
    unplug(victim.host)
    time.sleep(seconds)
    repaired = time.monotonic()
    plug_in(victim.host)
    yield f"return_{seconds}", site.in_rotation_at(victim.host, RETURN_TIMEOUT) - repaired
    if seconds == SHORT_OUTAGE:
        time.sleep(LATE_FAILURE_TIME)
        yield "listed", site.cluster.latest(listed_at, repaired + RETURN_TIMEOUT, observers) - repaired
        yield "marked_failed", int(any(each.log.since(victim.name, FAILED, began) for each in observers))


def drop(site: Site, hosts: Iterable[str], rule: str) -> None:
    """From now on, drop the packets that match the iptables `rule` on each of `hosts`."""
    for host in hosts:
        command = ["iptables", "-A", *rule.split(), "-j", "DROP"]
        subprocess.run(site.cluster.network.command_on(host, command), check=True)


def count_removals(site: Site) -> int:
    """Return how many servers are missing from haproxy.cfg at any moment of the next `FAULT_TIME`."""
    hosts, removed = {agent.host for agent in site.cluster.agents}, set[str]()
    end = time.monotonic() + FAULT_TIME
    while time.monotonic() < end:
        removed |= hosts - site.written_hosts()
        time.sleep(POLL_INTERVAL)
    return len(removed)
