"""Changes the containers under load, and measures the time until exactly the right ones get requests."""

import re
import time
from collections.abc import Callable, Iterator

from msgspec import Struct

from tests.e2e.containers.engine import ComposeSite, Container, docker
from tests.e2e.containers.load import requests
from tests.e2e.containers.site import is_served_by, names
from tests.support.waiting import eventually

SETTLE = 2.0
LIMIT = 90.0


class Row(Struct, frozen=True):
    """The measurements for one change. All times are in seconds.

    `right` is the time until exactly the right containers served requests, or None if that took too long.
    """

    what: str
    right: float | None
    sent: int
    failed: int
    slowest: float
    reloads: int


def reloads(site: ComposeSite) -> int:
    """Return the number of reloads in HAProxy's log."""
    return site.container("haproxy").logs.count("Reloading HAProxy")


def wait_until_serving(site: ComposeSite, expected: Callable[[], set[str]]) -> float | None:
    """Return the seconds until exactly the `expected` containers serve requests, or None on timeout."""
    try:
        return eventually(
            lambda: is_served_by(site, expected()), LIMIT, "the expected containers serve", interval=0.1
        )
    except AssertionError:
        return None


def measure_change(
    site: ComposeSite, what: str, rate: float, act: Callable[[], object], lost: Callable[[], set[str]] = set
) -> Row:
    """Call `act` while sending `rate` requests per second, and measure the effect.

    `lost` returns the containers that are still running afterwards but must not receive requests.
    """
    before = reloads(site)
    with requests(site.address(), rate) as tally:
        time.sleep(SETTLE)
        began = time.monotonic()
        act()
        acted = time.monotonic() - began
        waited = wait_until_serving(site, lambda: names(site) - lost())
        time.sleep(SETTLE)
    right = None if waited is None else acted + waited
    return Row(what, right, tally.sent, tally.failed, tally.slowest, reloads(site) - before)


def rows(site: ComposeSite, rate: float) -> Iterator[Row]:
    """Yield the measurements for each change. `site` must be running with two web containers."""

    def scale(count: int) -> Callable[[], object]:
        return lambda: site.up(web=count)

    def some(count: int) -> list[Container]:
        return site.containers("web")[:count]

    yield measure_change(site, "scale 2 → 10", rate, scale(10))
    yield measure_change(site, "scale 10 → 3", rate, scale(3))
    site.up(web=8)
    wait_until_serving(site, lambda: names(site))
    yield measure_change(site, "`docker stop` of one", rate, some(1)[0].stop)
    five = [container.id for container in some(5)]
    yield measure_change(site, "`docker stop` of five", rate, lambda: docker("stop", *five))
    site.start_stopped()
    wait_until_serving(site, lambda: names(site))
    two = [container.id for container in some(2)]
    yield measure_change(site, "`kill -9` of two", rate, lambda: docker("kill", "-s", "KILL", *two))
    site.start_stopped()
    wait_until_serving(site, lambda: names(site))
    (one,) = some(1)
    paused = {one.id}
    yield measure_change(site, "pause of one", rate, lambda: docker("pause", one.id), lambda: paused)
    docker("unpause", one.id)
    wait_until_serving(site, lambda: names(site))
    (network,) = one.inspect()["NetworkSettings"]["Networks"]
    yield measure_change(
        site,
        "network disconnect of one",
        rate,
        lambda: docker("network", "disconnect", network, one.id),
        lambda: paused,
    )
    docker("network", "connect", "--alias", "gossip", "--alias", "web", network, one.id)
    wait_until_serving(site, lambda: names(site))
    balancer = site.container("haproxy")
    yield measure_change(site, "restart of the balancer", rate, lambda: docker("restart", balancer.id))


def memory(containers: list[Container]) -> float:
    """Return the mean memory per container in MiB, as reported by `docker stats`."""
    text = docker("stats", "--no-stream", "--format", "{{.MemUsage}}", *(one.id for one in containers))
    return sum(_mebibytes(line.split(" / ")[0]) for line in text.splitlines()) / len(containers)


def _mebibytes(text: str) -> float:
    number, unit = re.fullmatch(r"([\d.]+)(\w+)", text).groups()  # type: ignore[union-attr]
    return float(number) * {"KiB": 1 / 1024, "MiB": 1.0, "GiB": 1024.0}[unit]
