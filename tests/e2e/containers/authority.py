"""Runs Pebble on the switch of a rig, where the rig's containers can reach it."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.e2e.containers.engine import run
from tests.e2e.containers.rig import Rig
from tests.e2e.https.authority import Authority


class _Switch:
    """Offers the switch's network as a host for `Authority`."""

    def __init__(self, rig: Rig, directory: Path) -> None:
        self.address, self.directory = rig.gateway, directory
        self.env = os.environ | {"no_proxy": "*"}
        self.processes: list[subprocess.Popen[bytes]] = []
        self._shell = [*rig.switch.enter("net"), "sh", "-ec"]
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
def authority_on(rig: Rig, directory: Path) -> Iterator[Authority]:
    """Start an authority for which every name resolves to the rig's first host."""
    switch = _Switch(rig, directory)
    try:
        yield Authority(switch, rig.hosts[0].address)
    finally:
        for process in switch.processes:
            process.kill()
            process.wait()
