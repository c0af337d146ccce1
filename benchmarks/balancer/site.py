"""The containers of one measurement, on an internal network of their own."""

import json
import os
import subprocess
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import cache
from ipaddress import IPv4Network
from itertools import count, islice
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from benchmarks.balancer.docker_filter import filtered_socket
from benchmarks.comparison.cluster import TooLateError
from tests.e2e.containers.build import PREFIX
from tests.e2e.containers.engine import Container, Images, docker, internal_network

OWNER_LABEL = "gossip.benchmark"
APPLICATION_PORT = 8000
HEALTH_INTERVAL = 2.0
"""Seconds between Docker's health checks of an application container."""
HEALTH_TIMEOUT = 60.0
"""Seconds to wait for a change of a container's health status."""

_site_numbers = count(1)


class SiteImages(NamedTuple):
    """The names of the images that a site needs."""

    haproxy: str
    agent: str
    application: str


@cache
def images() -> SiteImages:
    """Build the images from this checkout. The first call can take minutes."""
    builder = Images(PREFIX)
    builder.bootstrap()
    context = "benchmarks/balancer/application"
    application = builder.build("", tag=f"{PREFIX}-gunicorn", file=f"{context}/Dockerfile", context=context)
    return SiteImages(builder.build("haproxy"), builder.build("agent"), application)


def repeated(flag: str, values: Sequence[str]) -> list[str]:
    """Return the command-line words that pass `flag` once for each of `values`."""
    return [word for value in values for word in (flag, value)]


class Site:
    """Starts containers in the network `name`. Create a site with `open_site`.

    Every container gets an address that no earlier container had. Docker would reuse the address of a
    stopped container, and a load balancer that still lists this address would seem to react instantly.
    """

    def __init__(self, name: str, subnet: IPv4Network, directory: Path, labels: Sequence[str]) -> None:
        self.name = name
        self.directory = directory
        """A temporary directory for files that containers mount."""
        self.docker_socket = directory / "docker.sock"
        self._labels = labels
        self._addresses = islice(subnet.hosts(), 1, None)  # the first address is the gateway's

    def run(self, image: str, options: Sequence[str], command: Sequence[str] = ()) -> Container:
        """Start a container with the ``docker run`` options `options`."""
        network = ("--network", self.name, "--ip", str(next(self._addresses)))
        owner = ("--label", f"{OWNER_LABEL}={self.name}")
        return Container(docker("run", "-d", *network, *owner, *options, image, *command))

    def start_applications(
        self, number: int, health_interval: float = HEALTH_INTERVAL
    ) -> tuple[list[Container], float]:
        """Start application containers together. Return them, and the Unix time when all were healthy."""
        options = [
            *repeated("--label", self._labels),
            *("--health-cmd=/srv/healthcheck", f"--health-interval={health_interval}s"),
            *("--health-retries=2", "--health-timeout=5s", "--health-start-period=30s"),
        ]
        image, since = images().application, time.time()
        with ThreadPoolExecutor(number) as pool:
            started = list(pool.map(lambda _: self.run(image, options), range(number)))
        return started, wait_for_health(started, "healthy", since)


@contextmanager
def open_site(labels: Sequence[str]) -> Iterator[Site]:
    """Yield an empty site whose application containers get `labels`. Remove its containers afterwards."""
    name = f"gossip-bench-{os.getpid()}-{next(_site_numbers)}"
    owner = f"{OWNER_LABEL}={name}"
    # Docker accepts --ip only in a network with an explicit subnet, so let it choose a free subnet first.
    with internal_network(name):
        subnet = docker("network", "inspect", "-f", "{{(index .IPAM.Config 0).Subnet}}", name)
    docker("network", "create", "--internal", "--subnet", subnet, "--label", owner, name)
    try:
        with TemporaryDirectory() as directory:
            site = Site(name, IPv4Network(subnet), Path(directory), labels)
            with filtered_socket(site.docker_socket, owner):
                yield site
    finally:
        if containers := docker("ps", "-aq", "--filter", f"label={owner}").split():
            docker("rm", "-f", "-v", *containers)
        docker("network", "rm", name)


def wait_for_health(containers: Sequence[Container], status: str, since: float) -> float:
    """Wait until Docker has reported `status` for all containers after `since`. Return the last event's time.

    Times are Unix times.

    Raises:
        TooLateError: an event did not arrive within `HEALTH_TIMEOUT`.
    """
    pending = {container.id for container in containers}
    filters = ["event=health_status", *(f"container={name}" for name in pending)]
    command = ["docker", "events", "--format={{json .}}", *repeated("--filter", filters)]
    command += [f"--since={since:.6f}", f"--until={time.time() + HEALTH_TIMEOUT:.0f}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        try:
            for event in map(json.loads, process.stdout):
                if event["Action"] == f"health_status: {status}":
                    pending.discard(Container(event["Actor"]["ID"]).id)
                if not pending:
                    return float(event["timeNano"] / 1e9)
        finally:
            process.kill()
    raise TooLateError(f"not {status} within {HEALTH_TIMEOUT:g} s: {', '.join(pending)}")
