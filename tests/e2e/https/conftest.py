"""Hosts that are network namespaces, so that programs can use the ports and commands of the manual."""

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.netns import Namespaces
from tests.support.waiting import NotReadyError


class Host:
    """A network namespace with one address, and a directory for its files."""

    def __init__(self, name: str, net: Namespaces, directory: Path) -> None:
        self.name, self.directory = name, directory
        self.namespace, self.address = net.place()
        self.env = os.environ | {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "no_proxy": "*",
        }
        self._processes: list[subprocess.Popen[bytes]] = []
        directory.mkdir()

    def sh(self, script: str) -> str:
        """Run a script and return its output. Raise NotReadyError if it fails."""
        command = ["ip", "netns", "exec", self.namespace, "sh", "-ec", script]
        done = subprocess.run(
            command,
            capture_output=True,
            text=True,
            env=self.env,
            cwd=self.directory,
            timeout=120,
            check=False,
        )
        if done.returncode:
            raise NotReadyError(f"{script}: {done.stdout}{done.stderr}")
        return done.stdout.strip()

    def start(self, name: str, command: str) -> subprocess.Popen[bytes]:
        """Start a program, with its output in ``NAME.log``."""
        words = ["ip", "netns", "exec", self.namespace, "sh", "-c", f"exec {command} >>{name}.log 2>&1"]
        # In its own session, a program gets a service's share of CPU time.
        self._processes.append(
            subprocess.Popen(words, env=self.env, cwd=self.directory, start_new_session=True)
        )
        return self._processes[-1]

    def log(self, name: str) -> str:
        """Return the output of the program `name`."""
        return (self.directory / f"{name}.log").read_text()

    def start_balancer(self, options: str = "") -> subprocess.Popen[bytes]:
        """Start gossip-lb with the host's lb.toml. gossip-lb starts HAProxy."""
        files = f"--lb-config lb.toml --config-path {self.directory}/haproxy.cfg --start-haproxy"
        sockets = f"--master-socket {self.directory}/m --admin-socket {self.directory}/a"
        agent = f"--node {self.name} --bind {self.address}"
        return self.start("gossip-lb", f"gossip-lb run {files} {sockets} {agent} {options}")

    def kill(self, program: str = "") -> None:
        """Kill the processes of `program` in this namespace, or all of its processes."""
        for pid in subprocess.check_output(["ip", "netns", "pids", self.namespace], text=True).split():
            with suppress(ProcessLookupError, FileNotFoundError):
                if program in ("", Path(f"/proc/{pid}/comm").read_text().strip()):
                    os.kill(int(pid), signal.SIGKILL)

    def close(self) -> None:
        """End everything that runs on the host."""
        for process in self._processes:
            process.kill()
            process.wait()
        self.kill()


@pytest.fixture
def new_host(net: Namespaces, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[str], Host]]:
    """Provide a function that creates a host. All hosts are on one switch, without an outside route."""
    hosts: list[Host] = []
    top = tmp_path_factory.mktemp("hosts")

    def create(name: str) -> Host:
        hosts.append(Host(name, net, top / name))
        return hosts[-1]

    yield create
    for host in hosts:
        host.close()
