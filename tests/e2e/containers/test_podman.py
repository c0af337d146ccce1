"""An agent finds a real Podman by itself and follows its containers.

The containers need no image: their root is empty and borrows the host's /usr. The tests run the health checks
by hand, because Podman schedules them with systemd timers.
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from tests.e2e.containers.engine import EngineError, run
from tests.e2e.containers.podman import Podman, find_podman, podman
from tests.support.waiting import eventually

pytestmark = [pytest.mark.system, pytest.mark.timeout(300)]

GOSSIP = str(Path(sys.executable).with_name("gossip"))
SERVER = ("/usr/bin/python3", "-m", "http.server", "8000")
"""Ignores SIGTERM, as the first process of a container."""
ROOTFUL_SOCKET_ONLY = (
    'mount -t tmpfs none /run && mkdir /run/podman && ln -s "$0" /run/podman/podman.sock && exec "$@"'
)
"""Hides the sockets of the machine's own engines, and puts the socket in $0 at Podman's default path."""


class Host:
    """A Podman, and the agent that follows it."""

    def __init__(self, engine: Podman, folder: Path) -> None:
        self.podman = engine
        self.rpc = f"--rpc-addr=unix:{folder}/rpc"
        self.root = folder / "root"
        (self.root / "usr").mkdir(parents=True)
        for name in ("bin", "lib", "lib64"):
            (self.root / name).symlink_to(f"usr/{name}")

    def start(self, name: str, *options: str) -> None:
        """Start a web server as the container and the service `name`."""
        labelled = (f"--name={name}", f"--label=gossip.service={name}:8000", "--volume=/usr:/usr:ro")
        self.podman("run", "-d", *labelled, *options, "--rootfs", str(self.root), *SERVER)

    def wait_for_service_tag(self, service: str, addresses: str | None) -> None:
        """Wait until the service has these addresses; None stands for no tag."""

        def is_announced() -> bool:
            (member,) = json.loads(run([GOSSIP, "members", "--format=json", self.rpc]))["members"]
            return bool(member["tags"].get(f"svc.{service}") == addresses)

        eventually(is_announced, 20, f"svc.{service}={addresses}")


@pytest.fixture(scope="module")
def host() -> Iterator[Host]:
    program = find_podman()
    if os.geteuid() != 0 or program is None:
        pytest.skip("podman IS NOT INSTALLED, or the tests do not run as root: make system-peers")
    # Do not use tmp_path, because the socket paths would be too long.
    with (
        tempfile.TemporaryDirectory() as folder,
        podman(program, Path(folder), f"gossip-podman-{os.getpid()}") as engine,
        engine.api() as socket,
    ):
        made = Host(engine, Path(folder))
        isolated = (*engine.enter_namespace, "unshare", "--mount", "sh", "-c", ROOTFUL_SOCKET_ONLY, socket)
        agent = (GOSSIP, "agent", "--docker", "--bind=127.0.0.1", made.rpc)
        with subprocess.Popen([*isolated, *agent], env={"PATH": os.environ["PATH"]}) as process:
            try:
                yield made
            finally:
                process.kill()


def test_health_checks_and_pauses_decide_whether_a_container_is_announced(host: Host) -> None:
    def check() -> None:
        with suppress(EngineError):  # the exit code is the result of the check
            host.podman("healthcheck", "run", "checked")

    health = ("--health-cmd=test ! -e /sick", "--health-retries=1", "--health-interval=disable")
    host.podman("network", "create", "--internal", "--disable-dns", "front")  # DNS would need aardvark-dns
    host.start("checked", "--network=front", "--publish=8001:8000", *health)
    check()
    host.wait_for_service_tag("checked", ":8001")
    host.podman("pause", "checked")
    host.wait_for_service_tag("checked", None)
    host.podman("unpause", "checked")
    host.wait_for_service_tag("checked", ":8001")
    (host.root / "sick").touch()
    check()
    host.wait_for_service_tag("checked", None)


def test_a_container_is_withdrawn_while_it_is_still_stopping(host: Host) -> None:
    host.start("plain", "--network=host")
    host.wait_for_service_tag("plain", ":8000")
    pid = int(host.podman("inspect", "--format={{.State.Pid}}", "plain"))
    with ThreadPoolExecutor() as pool:
        stop = pool.submit(host.podman, "stop", "--time=30", "plain")
        try:
            host.wait_for_service_tag("plain", None)
            assert not stop.done()
        finally:
            os.kill(pid, signal.SIGKILL)
