"""``python -m benchmarks.restart``: measure the outage while a load balancer's container restarts.

The peer is a plain HAProxy that finds the same web containers through Docker's DNS. The restarts alternate.
"""

from itertools import pairwise
from statistics import median

from tests.e2e.containers.build import PREFIX, build_site
from tests.e2e.containers.engine import ComposeSite, docker
from tests.e2e.containers.site import is_served_by, load_on, names
from tests.support.waiting import eventually

FILES = ("compose.yaml", "benchmarks/restart.yaml", "tests/e2e/containers/internal.yaml")
ROUNDS = 5
GOAL = 3.0
"""Seconds of outage with gossip-lb."""
MAX_RATIO = 1.3
"""The ratio to plain HAProxy that also passes, because Docker itself can take longer than `GOAL`."""


def outage(site: ComposeSite, service: str) -> float:
    """Restart `service` under load, and return the longest time between two responses in seconds."""
    address = site.address(service)
    eventually(lambda: is_served_by(site, names(site), address), what=f"{service} serves")
    with load_on(address) as load:
        load.wait_for(50)
        docker("restart", site.container(service).id)
        eventually(lambda: not load.wait_for(1)[0].problem, what="a response")
    times = sorted(exchange.ended for exchange in load.exchanges if not exchange.problem)
    return max(later - earlier for earlier, later in pairwise(times))


def main() -> int:
    """Print the median outages and their ratio. Return the exit code, which is 1 if the goal is missed."""
    site = ComposeSite(f"{PREFIX}-benchmark", build_site(), FILES)
    try:
        site.up(web=2)
        rounds = [(outage(site, "haproxy"), outage(site, "haproxy-dns")) for _ in range(ROUNDS)]
    finally:
        site.remove()
    ours, plain = map(median, zip(*rounds, strict=True))
    print(f"gossip-lb: {ours:.2f} s (goal {GOAL:g} s), HAProxy: {plain:.2f} s, ratio {ours / plain:.1f}")
    return 0 if ours <= max(GOAL, MAX_RATIO * plain) else 1


if __name__ == "__main__":
    raise SystemExit(main())
