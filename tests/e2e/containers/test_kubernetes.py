"""Runs the pods of deploy/kubernetes under Podman. They must serve requests, and leave before they stop."""

import shutil
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.e2e.containers.engine import ComposeSite, Images
from tests.e2e.containers.podman import Podman, podman, pods
from tests.support.waiting import eventually

# Pods need the distribution's Podman, because conda-forge's build lacks catatonit and aardvark-dns.
pytestmark = [
    pytest.mark.docker,
    pytest.mark.soak,
    pytest.mark.needs("root", "podman", "catatonit"),
    pytest.mark.timeout(900),
]

RPC = "unix:/run/gossip/rpc.sock"
GET = "import urllib.request as request; print(request.urlopen('http://haproxy-0:8080/', timeout=2).status)"


@pytest.fixture
def player(images: Images, new_site: Callable[..., ComposeSite]) -> Iterator[Podman]:
    program = shutil.which("podman")
    images.build("agent")
    # Do not use tmp_path, because the socket paths would be too long.
    with (
        tempfile.TemporaryDirectory() as folder,
        podman(Path(program), Path(folder), new_site().name) as made,
    ):
        for target in ("web", "haproxy", "agent"):
            made.load(f"{images.prefix}-{target}")
        yield made


def test_pods_serve_and_leave_before_they_stop(player: Podman, images: Images) -> None:
    # Podman does not decode a secret's data.
    secret = {"kind": "Secret", "metadata": {"name": "gossip-key"}, "data": {"key": images.key.read_text()}}
    player.play({"apiVersion": "v1", **secret})
    player.play(*pods("web", 2, images.prefix), *pods("haproxy", 1, images.prefix))
    eventually(lambda: player("exec", "web-0-web", "python3", "-c", GET) == "200", what="the site serves")
    eventually(lambda: player("exec", "haproxy-0-haproxy", "healthcheck") == "", what="the balancer is ready")
    player("exec", "web-1-web", "/opt/gossip/bin/gossip", "leave", "-rpc-addr", RPC)
    members = player("exec", "haproxy-0-haproxy", "gossip", "members")
    assert [row.split()[2] for row in members.splitlines() if row.startswith("web-1 ")] == ["left"]
