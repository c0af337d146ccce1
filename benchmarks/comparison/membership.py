"""Measures joins, leaves and crashes on a site: until HAProxy has the change, and until all members know."""

import random
import sys
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from statistics import median_low

from benchmarks.comparison.cluster import STARTS_PER_SECOND, Agent
from benchmarks.comparison.contender import ALIVE, FAILED, LEFT, UPDATED
from benchmarks.comparison.figures import NEVER, Measurements
from benchmarks.comparison.load import Exchange, Request, open_loop
from benchmarks.comparison.network import unplug
from benchmarks.comparison.site import PROXY_PORT, SWAP_POLL_INTERVAL, SWAP_TIMEOUT, Site

PAUSE = (1.0, 1.2)
"""The range of the random delay before a join or a leave, in seconds.

The delay lets the previous broadcasts die down. Its range is one gossip interval, so that changes begin in
every phase of that interval.
"""
STRAGGLER_TIMEOUT = 3.0
"""Seconds after the swap within which the last member must know of the change."""
MAX_REPORTED_FAILURES = 5
"""The failed requests of one change whose reasons are printed."""
REQUESTS_PER_SECOND = 50
REQUESTS = (*[Request()] * 9, Request("POST"))


def populate(site: Site) -> None:
    """Start all agents and their web servers, and wait until the site is calm."""
    site.cluster.start(STARTS_PER_SECOND)
    for agent in site.cluster.agents:
        site.start_web_server(agent.host)
    site.cluster.converge()
    site.wait_until_swapped()


def under_load(site: Site, changes: Iterable[Callable[[Site], Measurements]]) -> Measurements:
    """Perform `changes` one by one while clients send requests, and count failed requests and reloads."""
    with open_loop((site.address, PROXY_PORT), REQUESTS_PER_SECOND, REQUESTS) as load:
        counted = 0
        for change in changes:
            worker = site.worker_pid()
            yield from change(site)
            yield "reloads", int(site.worker_pid() != worker)
            exchanges = load.exchanges[counted:]
            counted += len(exchanges)
            load.wait_for_responses(time.time())
            failed = [exchange for exchange in exchanges if exchange.failure]
            for exchange in failed[:MAX_REPORTED_FAILURES]:
                _report_failure(site, exchange, change.__name__)
            yield "failed_requests", len(failed)


def _report_failure(site: Site, exchange: Exchange, change: str) -> None:
    request = f"a {exchange.request.method} sent {exchange.sent - site.changed_at:+.3f} s from '{change}'"
    print(f"{site.cluster.contender.program}: {request} failed: {exchange.failure}", file=sys.stderr)


def change_tag(site: Site) -> Measurements:
    """Change a tag of the oldest agent. The tag does not affect haproxy.cfg."""
    agent = site.cluster.agents[0]
    with agent.connect() as client:
        time.sleep(random.uniform(*PAUSE))
        began = _begin(site)
        client.change_tags({"changed": str(began)})
        yield from _member_times(site, "tags", agent, UPDATED, began)


def join(site: Site) -> Measurements:
    """Make an agent join through another web host. The agent and its web server are already running."""
    due = time.monotonic() + random.uniform(*PAUSE)
    agent = site.cluster.launch(None)
    site.start_web_server(agent.host)
    with agent.connect() as client, ThreadPoolExecutor(1) as thread:
        time.sleep(max(0.0, due - time.monotonic()))
        began = _begin(site)
        joining = thread.submit(client.join, [site.cluster.agents[0].host])
        yield from _times(site, "join", agent, ALIVE, began)
        joining.result()


def leave(site: Site) -> Measurements:
    """Make the oldest agent leave. Its web server stops when the leave command returns."""

    def leave_and_stop() -> None:
        client.leave()
        site.kill_web_server(agent.host)

    agent = site.cluster.agents.pop(0)
    with agent.connect() as client, ThreadPoolExecutor(1) as thread:
        time.sleep(random.uniform(*PAUSE))
        began = _begin(site)
        leaving = thread.submit(leave_and_stop)
        yield from _times(site, "leave", agent, LEFT, began)
        leaving.result()
    agent.end()


def crash(site: Site) -> Measurements:
    """Kill the oldest agent and its web server. Their host then refuses connections."""
    agent = site.cluster.agents.pop(0)
    began = _begin(site)
    agent.end()
    site.kill_web_server(agent.host)
    yield from _times(site, "crash", agent, FAILED, began)


def vanish(site: Site) -> Measurements:
    """Cut the power of the oldest host. Its address then refuses nothing."""
    agent = site.cluster.agents.pop(0)
    time.sleep(random.uniform(*PAUSE))
    began = _begin(site)
    unplug(agent.host)
    agent.end()
    site.kill_web_server(agent.host)
    yield from _times(site, "vanish", agent, FAILED, began)


def _begin(site: Site) -> float:
    """Note that a change begins now, and return the monotonic time."""
    site.changed_at = time.time()
    return time.monotonic()


def _times(site: Site, figure: str, member: Agent, state: str, began: float) -> Measurements:
    written_at = site.written_at(SWAP_TIMEOUT, SWAP_POLL_INTERVAL)
    swapped_at = NEVER if written_at == NEVER else site.swapped_at()
    yield f"{figure}_file", written_at - began
    yield f"{figure}_swap", swapped_at - began
    yield from _member_times(site, figure, member, state, began)


def _member_times(site: Site, figure: str, member: Agent, state: str, began: float) -> Measurements:
    deadline = time.monotonic() + STRAGGLER_TIMEOUT
    yield figure, site.cluster.logged_by_all(member, state, began, deadline) - began
    logs = [agent.log for agent in site.cluster.agents if agent is not member]
    yield f"{figure}_half", median_low(log.since(member.name, state, began) or NEVER for log in logs) - began
