"""Runs the images of `applications/`. Nothing here needs a program inside the image."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from uuid import uuid4

from tests.e2e.containers.build import APPLICATIONS, PREFIX, RUN
from tests.e2e.containers.engine import BUNDLED_PYTHON, COMMAND_TIMEOUT, ComposeSite, Container, docker
from tests.support.load import MAX_STALL, Http, Load, Traffic, browsers
from tests.support.waiting import eventually

COMPOSE_FILE = f"{APPLICATIONS}/compose.yaml"
GOSSIP = RUN[0]
SERVICE = ("-e", "GOSSIP_SERVICES=web=8000")
KILL_AGENT = """import os
from gossip.run.process_table import read_processes
(agent,) = [process for process in read_processes(1) if "--wait-for-port" in process.arguments]
os.kill(agent.pid, 9)"""


@contextmanager
def container_name() -> Iterator[str]:
    """Yield a name for a container, and remove that container afterwards."""
    name = f"{PREFIX}-{uuid4().hex}"
    try:
        yield name
    finally:
        docker("rm", "-f", "-v", name)


@contextmanager
def started(network: str, *arguments: str) -> Iterator[Container]:
    """Start a container with ``docker run -d ARGUMENTS``."""
    with container_name() as name:
        yield Container(docker("run", "-d", "--name", name, "--network", network, *arguments))


def run_once(network: str, *arguments: str, stdin: str = "") -> tuple[int, str, str]:
    """Return the exit code, standard output and standard error of ``docker run -i ARGUMENTS``."""
    with container_name() as name:
        command = ["docker", "run", "-i", "--name", name, "--network", network, *arguments]
        done = subprocess.run(
            command, input=stdin, capture_output=True, text=True, timeout=COMMAND_TIMEOUT, check=False
        )
    return done.returncode, done.stdout, done.stderr


def wait_for_log(container: Container, text: str) -> None:
    eventually(lambda: text in container.logs, what=lambda: f"{text!r} in:\n{container.logs}")


def wait_for_agent(container: Container) -> None:
    eventually(
        lambda: container.execute("/opt/gossip/bin/healthcheck") == "",
        what=lambda: f"the agent is ready:\n{container.logs}",
    )


def kill_agent(container: Container) -> None:
    """Kill the container's agent, and wait for the next one."""
    restarts = container.logs.count("the agent exited")
    container.execute(BUNDLED_PYTHON, "-I", "-c", KILL_AGENT)
    eventually(lambda: container.logs.count("the agent exited") > restarts, what="the agent has exited")
    wait_for_agent(container)


def scale(site: ComposeSite, count: int) -> list[Container]:
    """Run `count` containers of the application, and return them once they are in rotation."""
    site.up(app=count)
    containers = site.containers("app")
    assert len(containers) == count
    for container in containers:
        container.execute(GOSSIP, "ready", "--wait", "50s")
    return containers


def gets_and_posts(site: ComposeSite) -> Load:
    return Load([site.container("haproxy").address], browsers(40), max_in_flight=20)


def one_slow_post(host: str, port: int) -> Load:
    """Return a load of one POST that takes 20 s."""
    once_an_hour = 1 / 3600
    return Load(
        [host], [Traffic("POST", once_an_hour, Http("POST", "/20", port=port))], max_stall=20 + MAX_STALL
    )


def wait_until_served_by(load: Load, containers: list[Container]) -> None:
    expected = {container.id for container in containers}
    eventually(
        lambda: {exchange.server for exchange in load.wait_for(40)} == expected,
        what=lambda: f"exactly {expected} serve: {load}",
    )
