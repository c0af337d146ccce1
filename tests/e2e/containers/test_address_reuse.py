"""Docker gives the address of a removed container to the next one. No request reaches the wrong service."""

import json
from collections import Counter
from pathlib import Path

import pytest

from tests.e2e.containers.engine import BASES, ComposeSite, Images
from tests.support.load import Http, Traffic
from tests.support.site import Site
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.haproxy, pytest.mark.timeout(900)]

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


@pytest.mark.usefixtures("sole_user_of_labels")
@pytest.mark.parametrize("rounds", [1, pytest.param(20, marks=[pytest.mark.soak, pytest.mark.timeout(3600)])])
def test_no_request_reaches_the_wrong_service_across_compose_down_and_up(
    rounds: int, images: Images, standalone_network: str, tmp_path: Path
) -> None:
    routes = "".join(f'"{name}.example.com" = "{name}"\n' for name in SERVICES)
    project = ComposeSite(
        f"{standalone_network}-reuse", images, [write_project(tmp_path, standalone_network, 0)]
    )
    traffic = [Traffic(name, 40, Http(host=f"{name}.example.com")) for name in SERVICES]
    with Site(tmp_path) as site, project:
        site.add_balancer(f"[lb.routes]\n{routes}", {"health-check": None})
        flags = {"service": None, "docker": True, "docker-network": standalone_network}
        site.add_host("docker-host", flags, application=None)

        def responding() -> set[str]:
            return {exchange.kind for exchange in load.wait_for(10) if not exchange.problem}

        addresses = set()
        with site.load(traffic, timeout=10) as load:
            for number in range(rounds + 1):
                project.compose("down")
                write_project(tmp_path, standalone_network, number)
                project.up()
                eventually(lambda: responding() == set(SERVICES), what="all services respond")
                addresses.add(project.container(SERVICES[0]).address)
    responses = Counter((each.kind, each.body.decode()) for each in load.exchanges if not each.problem)
    assert len(addresses) > 1, "Docker gave every service its old address"
    assert responses.keys() == {(name, name) for name in SERVICES}, responses
