"""Runs additional Docker daemons on this machine to simulate other hosts. Each reaches only one network."""

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from ipaddress import ip_interface
from pathlib import Path

from tests.e2e.containers.engine import EngineError, compose_command, docker, run
from tests.support.waiting import eventually

HOST_NUMBER = 250
"""The last octet of the host's address, far above the addresses that the main daemon assigns."""


def unavailable_reason() -> str:
    """Return why a second Docker daemon cannot run on this machine, or "" if it can."""
    if os.geteuid() != 0:
        return "a second engine needs root"
    return "" if shutil.which("dockerd") else "dockerd IS NOT INSTALLED"


class Engine:
    """A Docker daemon with its own socket and with its files in `folder`. `command` starts it."""

    def __init__(self, folder: Path, address: str, command: Sequence[str]) -> None:
        self.address = address
        self.socket = str(folder / "docker.sock")
        self._host = f"unix://{self.socket}"
        self._folder = folder
        self._command = command

    def start(self) -> None:
        """Start the daemon and wait until it responds."""
        with (self._folder / "log").open("ab") as log:
            self._process = subprocess.Popen(self._command, stdout=log, stderr=log)
        eventually(lambda: self.docker("version"), what="the second engine answers")

    def keep_containers(self, keeps: bool) -> None:
        """Turn `live-restore` on or off. With it, containers keep running when the daemon stops."""
        (self._folder / "daemon.json").write_text(json.dumps({"live-restore": keeps}))
        self._process.send_signal(signal.SIGHUP)
        shown = ("info", "-f", "{{.LiveRestoreEnabled}}")
        eventually(lambda: self.docker(*shown) == str(keeps).lower(), what="the engine has read its settings")

    def stop(self) -> None:
        """Stop the daemon, as an upgrade does. Its containers stop too, unless `live-restore` is on."""
        self._process.terminate()
        self._process.wait(60)

    def compose(self, project: str, *arguments: str, **variables: str) -> str:
        """Run Compose against this daemon."""
        env = {"DOCKER_HOST": self._host} | variables
        return run([*compose_command(), "-p", project, *arguments], env=env, timeout=120)

    def docker(self, *arguments: str) -> str:
        """Run ``docker`` against this daemon and return the output."""
        return docker("-H", self._host, *arguments)

    def load(self, image: str) -> None:
        """Copy an image from the main daemon."""
        copy = 'docker save "$1" | docker -H "$2" load -q'
        run(["sh", "-c", copy, "-", image, self._host], timeout=300)


@contextmanager
def attached(network: str, number: int) -> Iterator[tuple[Path, str]]:
    """Attach a new network namespace to a network of the main daemon. Yield its path and address."""
    facts = json.loads(docker("network", "inspect", network))[0]
    bridge, place = f"br-{facts['Id'][:12]}", facts["IPAM"]["Config"][0]
    length = place["Subnet"].partition("/")[2]
    address = ip_interface(f"{place['Gateway']}/{length}").network[number]
    name, cable = f"node-{facts['Id'][:8]}-{number}", f"n{number}-{facts['Id'][:8]}"
    run(["ip", "netns", "add", name])
    try:
        run(["ip", "link", "add", cable, "type", "veth", "peer", "name", "eth0", "netns", name])
        run(["ip", "link", "set", cable, "master", bridge, "up"])
        run(["ip", "-n", name, "address", "add", f"{address}/{length}", "dev", "eth0"])
        for interface in ("lo", "eth0"):
            run(["ip", "-n", name, "link", "set", interface, "up"])
        yield Path("/run/netns", name), str(address)
    finally:
        run(["ip", "netns", "delete", name])


@contextmanager
def second_engine(
    network: str, folder: Path, number: int = HOST_NUMBER, *, publishes: bool = False
) -> Iterator[Engine]:
    """Run a daemon that reaches only `network` and keeps its files in `folder`.

    `number` selects the daemon's address in that network. If `publishes` is set, the daemon publishes
    container ports on that address.
    """
    (folder / "daemon.json").write_text("{}")
    options = {
        "config-file": folder / "daemon.json",
        "host": f"unix://{folder}/docker.sock",
        "data-root": folder / "data",
        "exec-root": folder / "run",
        "pidfile": folder / "pid",
        "storage-driver": docker("info", "-f", "{{.Driver}}"),
    } | ({} if publishes else {"bridge": "none"})
    with attached(network, number) as (namespace, address):
        command = [
            "nsenter",
            f"--net={namespace}",
            "dockerd",
            *(f"--{key}={value}" for key, value in options.items()),
        ]
        engine = Engine(folder, address, command)
        try:
            engine.start()
            yield engine
        finally:
            with suppress(EngineError):
                engine.docker("swarm", "leave", "--force")
            if running := engine.docker("ps", "-q").split():  # the containers might outlive the daemon
                engine.docker("kill", *running)
            engine.stop()
            mounted = [line.split()[1] for line in Path("/proc/mounts").read_text().splitlines()]
            for left in reversed([path for path in mounted if path.startswith(f"{folder}/")]):
                run(["umount", left])
