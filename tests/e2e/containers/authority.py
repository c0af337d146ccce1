"""Runs Pebble on the switch of a rig, or in a container's network, where the site can reach it."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from tests.e2e.containers.engine import Container, run
from tests.e2e.containers.rig import Rig
from tests.e2e.https.authority import Authority


class _Network:
    """Offers the network namespace of the process `pid` as a host for `Authority`."""

    def __init__(self, pid: str, address: str, directory: Path) -> None:
        self.address, self.directory = address, directory
        self.env = os.environ | {"no_proxy": "*"}
        self.processes: list[subprocess.Popen[bytes]] = []
        self._shell = ["nsenter", f"--target={pid}", "--net", "sh", "-ec"]
        directory.mkdir()

    def sh(self, script: str) -> str:
        return run([*self._shell, f"cd {self.directory}; {script}"], env=self.env)

    def start(self, name: str, command: str) -> subprocess.Popen[bytes]:
        script = f"cd {self.directory}; exec {command} >>{name}.log 2>&1"
        self.processes.append(subprocess.Popen([*self._shell, script], env=self.env))
        return self.processes[-1]

    def log(self, name: str) -> str:
        return (self.directory / f"{name}.log").read_text()


@contextmanager
def _authority_in(network: _Network, balancer_address: str) -> Iterator[Authority]:
    try:
        yield Authority(network, balancer_address)
    finally:
        for process in network.processes:
            process.kill()
            process.wait()


def authority_on(rig: Rig, directory: Path) -> AbstractContextManager[Authority]:
    """Start an authority for which every name resolves to the rig's first host."""
    return _authority_in(_Network(rig.switch.pid, rig.gateway, directory), rig.hosts[0].address)


def authority_beside(
    host: Container, balancer: Container, directory: Path
) -> AbstractContextManager[Authority]:
    """Start an authority at the address of `host`, for which every name resolves to `balancer`."""
    network = _Network(host.inspect()["State"]["Pid"], host.address, directory)
    return _authority_in(network, balancer.address)
