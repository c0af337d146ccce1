"""The images' health check starts rarely while a container is healthy, and still reports every change."""

from collections.abc import Iterator

import pytest

from tests.e2e.containers.engine import Container, Standalone, docker
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.soak, pytest.mark.timeout(600)]

TIMEOUT = 60
"""Seconds to wait for a status. One check may watch a container for much longer."""
APPLICATION = """import os, socket, time
listener = socket.create_server(("", 8000), backlog=0)
while not os.path.exists("/run/hang"):
    listener.accept()[0].close()
    if os.path.exists("/run/close"):
        listener.close()
        break
time.sleep(600)"""


def wait_for_status(container: Container, status: str) -> None:
    eventually(lambda: container.health == status, TIMEOUT, f"the container is {status}")


@pytest.fixture
def watched(standalone: Standalone) -> Iterator[Container]:
    with standalone.start("python3", "-c", APPLICATION) as container:
        wait_for_status(container, "healthy")
        container.wait_for_watching_check()
        yield container


@pytest.mark.parametrize("fault", ["touch /run/close", "touch /run/hang", "gossip leave"], ids=str)
def test_watched_container_becomes_unhealthy(watched: Container, fault: str) -> None:
    watched.execute(*fault.split())
    wait_for_status(watched, "unhealthy")


def test_watched_container_is_healthy_again_after_a_pause_and_after_a_restart(watched: Container) -> None:
    docker("pause", watched.id)
    docker("unpause", watched.id)
    wait_for_status(watched, "healthy")
    docker("restart", watched.id)
    wait_for_status(watched, "healthy")
