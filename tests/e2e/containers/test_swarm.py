"""Scales and updates the stack from deploy/swarm under load.

These tests must not run next to other containers. When an engine leaves a swarm, it forgets the DNS names of
all its running containers (https://github.com/moby/moby/issues/45144). So ``make test`` skips them, and
``make soak`` runs them last.
"""

import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.e2e.containers.engine import ComposeSite, Images, docker
from tests.e2e.containers.load import requests_within
from tests.e2e.containers.second_engine import second_engine, unavailable_reason
from tests.e2e.containers.swarm import Stack, stack, state
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.soak, pytest.mark.early(-1), pytest.mark.timeout(900)]

RATE = 100.0
REACH_ALL = r"""
for server in $(sed -En 's/^ *server [^ ]+ ([0-9.]+):8000 .*/\1/p' /run/haproxy/haproxy.cfg); do
    timeout 1 bash -c ": </dev/tcp/$server/8000" || exit 1
done
"""


@pytest.fixture(scope="module")
def deployed(images: Images, new_site: Callable[..., ComposeSite]) -> Iterator[Stack]:
    if (now := state()) != "inactive":
        pytest.skip(f"THIS ENGINE IS IN A SWARM ALREADY ({now})")
    with stack(new_site().name, images, images.key, web=2) as made:
        eventually(lambda: are_members(made, 2), 120, "the balancer follows two web servers")
        (balancer,) = made.containers("haproxy")
        eventually(lambda: balancer.execute("bash", "-c", REACH_ALL) == "", 120, "it reaches them")
        yield made


@pytest.fixture
def short_folder() -> Iterator[Path]:
    """A directory with a path that is short enough for sockets."""
    with tempfile.TemporaryDirectory() as folder:
        yield Path(folder)


def are_members(site: Stack, count: int) -> bool:
    """Return whether the load balancer's servers are exactly the `count` running web containers."""
    if not (balancers := site.containers("haproxy")):
        return False
    (balancer,) = balancers
    servers = balancer.execute("grep", "-c", "^ *server ", "/run/haproxy/haproxy.cfg")
    running = {container.id for container in site.containers("web")}
    return int(servers) == len(running) == count and running == alive(site)


def alive(site: Stack) -> set[str]:
    """Return the web servers that the balancer knows, on any node."""
    (balancer,) = site.containers("haproxy")
    return {name for name, status in balancer.members().items() if status == "alive"} - {balancer.id}


def test_stack_scales_and_is_updated_without_a_failed_request(deployed: Stack, images: Images) -> None:
    service = f"{deployed.name}_web"
    with requests_within(deployed.network, ("haproxy", 8080), RATE, images) as tally:
        for count in (3, 2):
            docker("service", "scale", "-d", f"{service}={count}")
            eventually(lambda count=count: are_members(deployed, count), what=f"{count} web servers serve")
        before = {container.id for container in deployed.containers("web")}
        docker("service", "update", "-d", "--update-delay", "1s", "--env-add", "APP_VERSION=2", service)
        eventually(lambda: are_replaced(deployed, before), 120, "both are replaced")
    assert tally.failed == 0, tally.failures
    assert tally.answered > RATE


def are_replaced(site: Stack, before: set[str]) -> bool:
    now = {container.id for container in site.containers("web")}
    return not now & before and are_members(site, len(before))


def test_draining_a_node_drops_no_requests(deployed: Stack, images: Images, short_folder: Path) -> None:
    if reason := unavailable_reason():
        pytest.skip(reason)
    with second_engine(deployed.nodes, short_folder) as second:
        second.load(f"{images.prefix}-web")
        token = docker("swarm", "join-token", "-q", "worker")
        place = ("--advertise-addr", second.address, "--listen-addr", f"{second.address}:2377")
        second.docker("swarm", "join", *place, "--token", token, f"{deployed.manager}:2377")
        node = second.docker("info", "-f", "{{.Swarm.NodeID}}")
        docker("service", "scale", "-d", f"{deployed.name}_web=5")
        eventually(lambda: len(alive(deployed)) == 5 and second.docker("ps", "-q"), 120, "both nodes serve")
        with requests_within(deployed.network, ("haproxy", 8080), RATE, images) as tally:
            docker("node", "update", "--availability", "drain", node)
            eventually(lambda: not second.docker("ps", "-q"), what="the node is empty")
            eventually(lambda: are_members(deployed, 5), 120, "the other node has taken over")
        second.docker("swarm", "leave")
        docker("service", "scale", "-d", f"{deployed.name}_web=2")
    assert tally.failed == 0, tally.failures
