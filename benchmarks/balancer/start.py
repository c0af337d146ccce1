"""Measures the time from Docker's `healthy` event until a new container has served its first request."""

import time
from collections.abc import Iterator, Sequence
from random import Random

from benchmarks.balancer.load import Exchange, lateness, open_loop
from benchmarks.balancer.report import Figure, Sample
from benchmarks.balancer.site import open_site
from benchmarks.balancer.stacks import Stack
from benchmarks.comparison.figures import WHOLE_MILLISECONDS
from tests.e2e.containers.engine import docker

STARTS = 5
"""Containers that are started, one after the other, per run and contender."""
RUNNING = 2
"""Containers that serve throughout."""
RATE = 200.0
"""Requests per second. With three containers in rotation, each gets a request every 15 ms."""
HEALTH_INTERVAL = 1.0
"""Seconds until Docker checks a new container. The previous container's removal is finished by then."""
MAX_DELAY = 0.25
"""Longest random delay before a start, in seconds, so that starts do not fall into step with a timer."""
FIRST_REQUEST = Figure("healthy container to its first request", WHOLE_MILLISECONDS)


def measure(stacks: Sequence[Stack]) -> Iterator[Sample]:
    """Yield the samples of one contender after the other."""
    for stack in stacks:
        yield from _measure_stack(stack)


def _measure_stack(stack: Stack) -> Iterator[Sample]:
    rng = Random()
    measured: list[Exchange] = []
    with open_site(stack.labels) as site:
        address = stack.start(site).address
        running, _ = site.start_applications(RUNNING)
        with open_loop(address, RATE) as load:
            load.wait_until_serving(running)
            for _ in range(STARTS):
                time.sleep(rng.uniform(0, MAX_DELAY))
                began = time.time()
                (new,), healthy = site.start_applications(1, HEALTH_INTERVAL)
                load.wait_until_serving([new])
                first = min(each.ended for each in load.sent_since(began) if each.server == new.id)
                yield Sample(FIRST_REQUEST, stack.name, first - healthy)
                measured += [each for each in load.sent_since(healthy) if each.sent < first]
                docker("rm", "-f", "-v", new.id)
    yield lateness(stack.name, measured, "start")
