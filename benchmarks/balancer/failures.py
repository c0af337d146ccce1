"""Counts the requests that fail while containers start, stop, hang and break, and while the proxy restarts.

The scenarios run one after the other under continuous load. A scenario lasts until all remaining containers
serve again and the requests from before that moment have ended. A failure counts for the scenario in which
the request ended.
"""

import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from random import Random

from benchmarks.balancer.application.app import BROKEN, SLOW_PATH, SLOW_SECONDS
from benchmarks.balancer.load import Exchange, Load, Request, lateness, open_loop
from benchmarks.balancer.report import Figure, Sample
from benchmarks.balancer.site import Site, open_site, wait_for_health
from benchmarks.balancer.stacks import Stack
from benchmarks.comparison.figures import COUNT, SECONDS
from tests.e2e.containers.engine import Container, docker

APPLICATIONS = 4
"""The number of containers at first. Three are left after the start, the stop and the kill."""
RATE = 100.0
MIX = {Request("GET"): 85, Request("POST"): 10, Request("GET", SLOW_PATH): 4, Request("POST", SLOW_PATH): 1}
"""How often each request occurs among 100."""
PAUSE = 8.0
"""Seconds for which a container is paused. Requests that it gets in the first 3 s reach their timeout."""
PORT_CLOSED = Figure("proxy restart: port closed", SECONDS)
OUTAGE = Figure("proxy restart: no new request served", SECONDS)


@dataclass
class Scenarios:
    """The actions on a site. `serving` lists the containers that must get requests after each action."""

    site: Site
    proxy: Container
    serving: list[Container]

    def start(self) -> None:
        """Start one more container."""
        self.serving += self.site.start_applications(1)[0]

    def stop(self) -> None:
        """Stop one container gracefully."""
        self.serving.pop(0).stop()

    def kill(self) -> None:
        """Kill one container."""
        self.serving.pop(0).kill()

    def pause(self) -> None:
        """Freeze one container for `PAUSE`. Its kernel still accepts connections."""
        docker("pause", self.serving[0].id)
        time.sleep(PAUSE)
        docker("unpause", self.serving[0].id)

    def errors(self) -> None:
        """Make one container respond with 503 until Docker reports it as unhealthy."""
        container, since = self.serving[0], time.time()
        container.execute("touch", str(BROKEN))
        wait_for_health([container], "unhealthy", since)
        container.execute("rm", str(BROKEN))

    def replace(self) -> None:
        """Start as many new containers as there are, and stop all old ones as soon as the new are healthy."""
        old = self.serving
        self.serving, _ = self.site.start_applications(len(old))
        docker("stop", *(container.id for container in old))

    def restart(self) -> None:
        """Restart the proxy's container."""
        docker("restart", self.proxy.id)


SCENARIOS: dict[str, Callable[[Scenarios], None]] = {
    "a container starts": Scenarios.start,
    "`docker stop`": Scenarios.stop,
    "`docker kill`": Scenarios.kill,
    "`docker pause`": Scenarios.pause,
    "a container returns only errors": Scenarios.errors,
    "all containers are replaced": Scenarios.replace,
    "proxy restart": Scenarios.restart,
}


def measure(stacks: Sequence[Stack]) -> Iterator[Sample]:
    """Yield the samples of one contender after the other. All get the same sequence of requests."""
    rng = Random()
    requests = rng.sample(list(MIX), counts=list(MIX.values()), k=sum(MIX.values()))
    for stack in stacks:
        yield from _measure_stack(stack, requests)


def _measure_stack(stack: Stack, requests: Sequence[Request]) -> Iterator[Sample]:
    with open_site(stack.labels) as site:
        running = stack.start(site)
        scenarios = Scenarios(site, running.proxy, site.start_applications(APPLICATIONS)[0])
        with open_loop(running.address, RATE, requests) as load:
            first = began = _settle(load, scenarios.serving)
            for name, act in SCENARIOS.items():
                act(scenarios)
                end = _settle(load, scenarios.serving)
                ended = [each for each in load.exchanges if each.ended and began <= each.ended < end]
                yield count_failures(name, stack.name, ended)
                if act is Scenarios.restart:
                    connected = (each.connected for each in load.exchanges if each.connected)
                    yield Sample(PORT_CLOSED, stack.name, longest_gap(connected, began, end))
                    # A proxy that shuts down still finishes its slow requests, but it serves no new client.
                    served = (each.ended for each in ended if each.server and each.request.path != SLOW_PATH)
                    yield Sample(OUTAGE, stack.name, longest_gap(served, began, end))
                began = end
            yield lateness(stack.name, load.sent_since(first), "failures")


def _settle(load: Load, serving: Sequence[Container]) -> float:
    """Wait until the previous action can fail no more requests, and return the Unix time."""
    load.wait_until_serving(serving)
    recovered = time.time()
    time.sleep(SLOW_SECONDS)  # the next action must meet the usual number of slow requests
    load.wait_for_responses(sent_before=recovered)
    return time.time()


def count_failures(scenario: str, contender: str, exchanges: Sequence[Exchange]) -> Sample:
    """Return the number of failed requests. The sample's note lists them by request and reason."""
    reasons = Counter(
        f"{each.request.method} {each.request.path} {each.failure}" for each in exchanges if each.failure
    )
    note = "; ".join([f"of {len(exchanges)}", *(f"{count} {text}" for text, count in reasons.most_common())])
    return Sample(Figure(f"failed requests: {scenario}", COUNT), contender, reasons.total(), note)


def longest_gap(times: Iterable[float], begin: float, end: float) -> float:
    """Return the length of the longest interval from `begin` to `end` that contains none of the `times`."""
    inside = sorted(at for at in times if begin < at < end)
    return max(later - earlier for earlier, later in pairwise([begin, *inside, end]))
