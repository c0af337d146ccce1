"""Docker gives the address of a removed container to the next one. No request reaches the wrong service."""

import json
import logging
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from http.client import HTTPConnection, HTTPException
from pathlib import Path

import pytest

from tests.e2e.containers.engine import BASES, ComposeSite, Images
from tests.support.agents import OURS, agents
from tests.support.lb_cluster import balanced_site
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.haproxy, pytest.mark.timeout(900)]
log = logging.getLogger(__name__)

SERVICES = ("shop", "admin", "blog")
UNLABELLED = "internal"
"""A fourth service that listens on the same port, and that no route leads to."""


def write_project(folder: Path, network: str, first: int) -> str:
    """Write a Compose project whose services answer with their names, and return the path of its file.

    The services start in order, beginning with number `first`, so each value gives them other addresses.
    """
    names = [*SERVICES, UNLABELLED]
    names = names[first % len(names) :] + names[: first % len(names)]
    services = {}
    for previous, name in zip([None, *names], names, strict=False):
        (folder / name).mkdir(exist_ok=True)
        (folder / name / "index.html").write_text(name)
        services[name] = {
            "image": BASES[1],
            "command": ["python3", "-m", "http.server", "-d", "/srv", "8000"],
            "stop_signal": "SIGINT",
            "volumes": [f"{folder / name}:/srv:ro"],
            "labels": {"gossip.service": f"{name}:8000"} if name in SERVICES else {},
            "depends_on": [previous] if previous else [],
        }
    file = folder / "compose.yaml"
    file.write_text(
        json.dumps({"services": services, "networks": {"default": {"external": True, "name": network}}})
    )
    return str(file)


def responder(host: str, service: str) -> str | None:
    """Return the name of the application that answers a request for `service`, or None after an error."""
    connection = HTTPConnection(host, 8080, timeout=10)
    try:
        connection.request("GET", "/", headers={"Host": f"{service}.example.com"})
        response = connection.getresponse()
        return response.read().decode() if response.status == 200 else None
    except (OSError, HTTPException):
        return None
    finally:
        connection.close()


@contextmanager
def load(host: str) -> Iterator[Counter[tuple[str, str | None]]]:
    """Send requests to every service, and count the responses by requested and responding service."""
    counts = {service: Counter[tuple[str, str | None]]() for service in SERVICES}
    total, stopped = Counter[tuple[str, str | None]](), threading.Event()

    def send(service: str) -> None:
        while not stopped.wait(0.02):
            counts[service][service, responder(host, service)] += 1

    clients = [threading.Thread(target=send, args=(service,)) for service in SERVICES]
    for client in clients:
        client.start()
    try:
        yield total
    finally:
        stopped.set()
        for client, service in zip(clients, SERVICES, strict=True):
            client.join()
            total.update(counts[service])


@pytest.mark.parametrize("rounds", [1, pytest.param(20, marks=pytest.mark.soak)])
def test_no_request_reaches_the_wrong_service_across_compose_down_and_up(
    rounds: int, images: Images, standalone_network: str, tmp_path: Path
) -> None:
    routes = "".join(f'"{name}.example.com" = "{name}"\n' for name in SERVICES)
    (tmp_path / "lb.toml").write_text(f"[lb.routes]\n{routes}")
    project = ComposeSite(
        f"{standalone_network}-reuse", images, [write_project(tmp_path, standalone_network, 0)]
    )
    flags: dict[str, str | None] = {"lb-config": str(tmp_path / "lb.toml")}
    with balanced_site(tmp_path, flags=flags) as site, agents(tmp_path) as cluster, project:
        host = f"{site.block}.1"
        cluster.start(
            OURS, "docker-host", "--docker", f"--docker-network={standalone_network}", f"--retry-join={host}"
        )

        def start_project() -> str:
            project.up()
            eventually(
                lambda: all(responder(host, name) == name for name in SERVICES), what="all services respond"
            )
            return project.container(SERVICES[0]).address

        addresses = {start_project()}
        with load(host) as responses:
            for number in range(1, rounds + 1):
                project.compose("down")
                write_project(tmp_path, standalone_network, number)
                addresses.add(start_project())
    log.info("responses by requested and responding service: %s", dict(responses))
    assert len(addresses) > 1, "Docker gave every service its old address"
    assert {pair: count for pair, count in responses.items() if pair[1] not in (pair[0], None)} == {}
    assert all(responses[name, name] for name in SERVICES)
