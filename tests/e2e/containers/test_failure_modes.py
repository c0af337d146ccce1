"""Measures what HAProxy sends to a failing container and what clients notice. Each case logs one row.

The applications run under a second Docker daemon, as on another host, because the tests restart that daemon.
"""

import json
import logging
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest

from lb.demo.load import Tally
from tests.e2e.containers.engine import ComposeSite, Container, Images, Standalone, internal_network
from tests.e2e.containers.load import requests_within
from tests.e2e.containers.relay import Relay
from tests.e2e.containers.rig import NEEDS_RIG, DockerHost, docker_host_in
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, NEEDS_RIG, pytest.mark.soak, pytest.mark.timeout(1800)]

RATE = 100.0
SERVERS = 3
SOCKET_DOWNTIME = 60.0
"""Seconds for which Docker's socket is unavailable."""
FAILURE_DURATION = 15.0
"""The duration of a failure in seconds, which is longer than a client's timeout."""
A_FEW_SECONDS = 4.0
APPLICATION = """
import os, sys
sys.path[0] = "/srv/app"
import app
answer = app.Handler.answer
app.Handler.answer = lambda self: self.send_error(500) if os.path.exists("/tmp/broken") else answer(self)
sys.exit(app.main())
"""
WATCHER = """
import csv, json, os, socket, time
while not os.path.exists("/run/haproxy/admin.sock"):
    time.sleep(0.05)
while True:
    with socket.socket(socket.AF_UNIX) as haproxy:
        haproxy.connect("/run/haproxy/admin.sock")
        haproxy.sendall(b"show stat -1 4 -1\\n")
        rows = csv.DictReader(haproxy.makefile())
        print(json.dumps([time.monotonic(), {row["svname"]: int(row["stot"]) for row in rows}]), flush=True)
    time.sleep(0.05)
"""
log = logging.getLogger(__name__)


class Sent(NamedTuple):
    """The number of requests that HAProxy sent to a server between two points in time."""

    at: float
    server: str
    count: int


class Balancer:
    """HAProxy, and the number of requests that it sends to each server."""

    def __init__(self, container: Container) -> None:
        self.container = container
        self.address = container.address  # also needed while the daemon is down
        self._sent: list[Sent] = []

    @contextmanager
    def watched(self) -> Iterator[None]:
        """Count HAProxy's requests until the block exits."""
        command = ["docker", "exec", self.container.id, "python3", "-c", WATCHER]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            thread = threading.Thread(target=self._count, args=(process.stdout,), daemon=True)
            thread.start()
            try:
                yield
            finally:
                process.kill()
                thread.join(10)

    def _count(self, lines: Iterator[str]) -> None:
        before: dict[str, int] = {}
        for line in lines:
            at, counts = json.loads(line)
            for server, count in counts.items():
                if count != before.get(server, 0):
                    new = count - before.get(server, 0)
                    # the server had been removed
                    self._sent.append(Sent(at, server, new if new > 0 else count))
            before = counts

    def sent(self, port: str, since: float) -> Sequence[Sent]:
        """Return the number of requests sent to a server since the given time."""
        return [each for each in tuple(self._sent) if each.at > since and each.server.endswith(f":{port}")]


class Host:
    """A Docker daemon with labelled containers, and the agent that advertises them."""

    def __init__(self, engine: DockerHost, images: Images) -> None:
        self.engine = engine
        self._images = images

    def start_agent(self, folder: Path, seed: str) -> None:
        place = ("--network=host", "--user=root", "--restart=unless-stopped", "-v", f"{folder}:/engine")
        options = ("--docker", "--docker-socket=/engine/relay.sock", "--no-leave-on-terminate")
        joining = ("--node=host", f"--retry-join={seed}", "--retry-interval=1s")
        self.engine.docker(
            "run", "-d", "--name=agent", *place, f"{self._images.prefix}-agent", *options, *joining
        )

    def start_application(self) -> str:
        """Start a container that stays healthy until the test changes that, and return its ID."""
        check = (
            *("--health-cmd=test ! -e /tmp/sick", "--health-interval=1s", "--health-retries=2"),
            "--health-timeout=30s",  # the image's 2 s are short for a busy machine
        )
        place = ("-p", "8000", "--restart=unless-stopped", "--label=gossip.service=web")
        command = ("--entrypoint=python3", f"{self._images.prefix}-web", "-c", APPLICATION)
        return self.engine.docker("run", "-d", *place, *check, *command)

    def port(self, container: str) -> str:
        """Return the host port on which a container is currently published."""
        return self.engine.docker("port", container, "8000").splitlines()[0].rpartition(":")[2]

    def states(self, container: str) -> Sequence[str]:
        """Return the container's state and health status according to Docker."""
        return self.engine.docker(
            "inspect", "-f", "{{.State.Status}} {{.State.Health.Status}}", container
        ).split()

    def sh(self, container: str, script: str) -> None:
        self.engine.docker("exec", container, "sh", "-c", script)


@pytest.fixture(scope="module")
def network(new_site: Callable[..., ComposeSite]) -> Iterator[str]:
    with internal_network(new_site().name) as name:
        yield name


@pytest.fixture(scope="module")
def balancer(network: str, images: Images) -> Iterator[Balancer]:
    haproxy = Standalone(network, f"{images.prefix}-haproxy", network)
    with haproxy.start(options=("--network-alias=lb",)) as container:
        made = Balancer(container)
        with made.watched():
            yield made


@pytest.fixture(scope="module")
def folder() -> Iterator[Path]:
    """A directory for the relay, with a path that is short enough for sockets."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:
        yield Path(name)


@pytest.fixture(scope="module")
def host(network: str, images: Images, balancer: Balancer) -> Iterator[Host]:
    agent = images.build("agent")
    with docker_host_in(network) as engine:
        engine.load(agent, f"{images.prefix}-web")
        yield Host(engine, images)


@pytest.fixture(scope="module")
def relay(folder: Path, host: Host) -> Iterator[Relay]:
    made = Relay(folder / "relay.sock", host.engine.socket)
    yield made
    made.cut()


@pytest.fixture(scope="module")
def applications(folder: Path, host: Host, relay: Relay, balancer: Balancer) -> Sequence[str]:
    host.start_agent(folder, balancer.address)
    return [host.start_application() for _ in range(SERVERS)]


class FailureMode(NamedTuple):
    """A failure mode: how to cause it, how to end it, and which state Docker reports for it."""

    begin: Callable[[Host, str], object]
    end: Callable[[Host, str], object]
    state: str
    fails: bool = False
    """Whether requests may fail. The documentation lists these cases."""


FAILURE_MODES = {
    "paused": FailureMode(
        lambda host, one: host.engine.docker("pause", one),
        lambda host, one: host.engine.docker("unpause", one),
        "paused",
        fails=True,
    ),
    "killed": FailureMode(
        lambda host, one: host.engine.docker("kill", one),
        lambda host, one: host.engine.docker("start", one),
        "exited",
    ),
    "unhealthy, but answers": FailureMode(
        lambda host, one: host.sh(one, "touch /tmp/sick"),
        lambda host, one: host.sh(one, "rm /tmp/sick"),
        "unhealthy",
    ),
    "unhealthy, answers 500": FailureMode(
        lambda host, one: host.sh(one, "touch /tmp/sick /tmp/broken"),
        lambda host, one: host.sh(one, "rm /tmp/sick /tmp/broken"),
        "unhealthy",
        fails=True,
    ),
}


def wait_for_requests(balancer: Balancer, host: Host, containers: Sequence[str]) -> None:
    """Wait until each of the containers receives requests."""
    began = time.monotonic()
    eventually(
        lambda: all(balancer.sent(host.port(one), began) for one in containers), what="all get requests"
    )


@pytest.mark.parametrize("name", FAILURE_MODES)
def test_failing_container_gets_no_requests_until_it_recovers(
    balancer: Balancer, host: Host, applications: Sequence[str], network: str, images: Images, name: str
) -> None:
    trouble, victim = FAILURE_MODES[name], applications[0]
    with requests_within(network, (balancer.address, 8080), RATE, images) as tally:
        wait_for_requests(balancer, host, applications)
        port, began = host.port(victim), time.monotonic()
        trouble.begin(host, victim)
        eventually(lambda: trouble.state in host.states(victim), what=f"its engine calls it {trouble.state}")
        known = time.monotonic()
        eventually(lambda: time.monotonic() > known + FAILURE_DURATION, what="it has lasted long enough")
        sent = balancer.sent(port, began)
        trouble.end(host, victim)
        wait_for_requests(balancer, host, applications)
    report(f"{name} (its engine knows after {known - began:.1f} s)", began, sent, tally)
    assert not sent or sent[-1].at < known + A_FEW_SECONDS
    assert trouble.fails or tally.failed == 0, tally.failures


def test_without_the_docker_socket_servers_stay_and_a_kill_drops_no_requests(
    balancer: Balancer,
    host: Host,
    relay: Relay,
    applications: Sequence[str],
    network: str,
    images: Images,
) -> None:
    victim, *others = applications
    with requests_within(network, (balancer.address, 8080), RATE, images) as tally:
        wait_for_requests(balancer, host, applications)
        cut = time.monotonic()
        relay.cut()
        eventually(lambda: time.monotonic() > cut + SOCKET_DOWNTIME / 2, what="half of the time is over")
        wait_for_requests(balancer, host, applications)
        port, began = host.port(victim), time.monotonic()
        host.engine.docker("kill", victim)
        eventually(
            lambda: time.monotonic() > cut + SOCKET_DOWNTIME, what="the socket has been away for long enough"
        )
        wait_for_requests(balancer, host, others)
        sent = balancer.sent(port, began)
        host.engine.docker("start", victim)
        relay.mend()
        wait_for_requests(balancer, host, applications)
    report("killed while the engine's socket is away", began, sent, tally)
    assert tally.failed == 0, tally.failures


@pytest.mark.parametrize("outlive", [True, False], ids=["containers outlive it", "containers end with it"])
def test_all_containers_get_requests_after_a_docker_restart(
    balancer: Balancer,
    host: Host,
    applications: Sequence[str],
    network: str,
    images: Images,
    outlive: bool,
) -> None:
    host.engine.keep_containers(outlive)
    with requests_within(network, (balancer.address, 8080), RATE, images) as tally:
        wait_for_requests(balancer, host, applications)
        ports, began = [host.port(one) for one in applications], time.monotonic()
        host.engine.stop_docker()
        host.engine.start_docker()
        back = time.monotonic()
        wait_for_requests(balancer, host, applications)
        served = time.monotonic()
    sent = [each for port in ports for each in balancer.sent(port, began) if each.at < back]
    report(f"engine restarted, {outlive=}", began, sent, tally)
    log.info("the engine was away for %.1f s, all served %.1f s later", back - began, served - back)
    # While Docker starts, it briefly closes all published ports, even those of running containers.
    assert not outlive or tally.failed < RATE * (back - began), tally.failures


def report(name: str, began: float, sent: Sequence[Sent], tally: Tally) -> None:
    last, count = sent[-1].at - began if sent else 0.0, sum(each.count for each in sent)
    log.info(
        "%s: nothing more after %.1f s, %d sent until then; of %d requests %d failed %s, slowest %.1f s",
        *(name, last, count, tally.sent, tally.failed, dict(tally.failures), tally.slowest),
    )
