"""Runs a load balancer, HAProxy, and web servers with their agents as processes on loopback addresses."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from tests.support.agents import OURS, free_block
from tests.support.forked import Process, start
from tests.support.urls import urlopen
from tests.support.waiting import accepts_connections, eventually

BALANCER = (sys.executable, "-m", "lb")
PORT = 8000
TIMEOUT = 60.0


class BalancedSite:
    """The processes of one test. The load balancer serves the dashboard and the HTTP API."""

    def __init__(self, folder: Path, program: tuple[str, ...], more: dict[str, str | None]) -> None:
        self.folder = folder
        self.program, self._more = program, more
        self.block = free_block()
        self.page = f"http://{self.block}.1:7374"
        self.agents: dict[str, Process] = {}
        self.servers: dict[str, Process] = {}
        self._start_balancer()

    def _start_balancer(self, name: str = "lb-1", place: int = 1) -> None:
        host, folder = f"{self.block}.{place}", self.folder if place == 1 else self.folder / name
        flags = {
            **{"node": name, "bind": host, "rpc-addr": f"{host}:7373", "http": f"{host}:7374"},
            **{
                "config-path": folder / "haproxy.cfg",
                "master-socket": folder / "m",
                "admin-socket": folder / "a",
            },
            **{"listen": f"{host}:8080", "stats-bind": "", "min-reload-interval": "0.5s", "profile": "local"},
        }
        words = [f"--{flag}={value}" for flag, value in (flags | self._more).items() if value is not None]
        words += [] if place == 1 else [f"--retry-join={self.block}.1"]
        command = [*self.program, "run", "--start-haproxy", "--stop-haproxy-on-exit", *words]
        self.agents[name] = self._run(command, name)
        if place == 1:
            eventually(lambda: self._answers("/readyz"), TIMEOUT, f"the balancer: {self._log('lb-1')}")

    def restart_balancer(self) -> None:
        """Kill gossip-lb and start it again. HAProxy keeps serving in the meantime."""
        self.kill_balancer()
        self._start_balancer()

    def kill_balancer(self) -> None:
        """Kill gossip-lb."""
        self.agents["lb-1"].kill()
        self.agents["lb-1"].wait()

    def add_balancer(self) -> Path:
        """Start a second load balancer, ``lb-2``, and return the path of its haproxy.cfg."""
        (self.folder / "lb-2").mkdir(exist_ok=True)
        self._start_balancer("lb-2", 200)
        return self.folder / "lb-2" / "haproxy.cfg"

    def add(self, name: str, *tags: str) -> None:
        """Start a web server and its agent, and wait until the balancer has added it."""
        self.start(name, *tags)
        eventually(lambda: name in self.in_haproxy(), TIMEOUT, f"{name} in HAProxy")

    def start(self, name: str, *tags: str) -> None:
        """Start a web server and its agent."""
        host = f"{self.block}.{len(self.agents) + 1}"
        serve = [sys.executable, "-m", "http.server", "-b", host, "-d", str(self.folder), str(PORT)]
        self.servers[name] = self._run(serve, f"server-{len(self.agents)}")
        # If the agent joined before the web server listens, the first health check would fail.
        eventually(lambda: accepts_connections(host, PORT), TIMEOUT, f"the web server of {name}")
        tagged = [f"--tag={tag}" for tag in ("role=backend", f"port={PORT}", *tags)]
        flags = [
            f"--node={name}",
            f"--bind={host}",
            "--rpc-addr=",
            "--profile=local",
            f"--join={self.block}.1",
        ]
        self.agents[name] = self._run([*OURS, "agent", *flags, *tagged], f"agent-{len(self.agents)}")

    def kill(self, name: str, *, server_too: bool = True) -> None:
        """Kill an agent and its web server, without a graceful leave."""
        for process in (self.agents[name], *([self.servers[name]] if server_too else [])):
            process.kill()
            process.wait()

    def ask(self, path: str) -> Any:
        """Return the JSON response of the load balancer's HTTP API for a path."""
        with urlopen(self.page + path, timeout=10) as answer:
            return json.load(answer)

    def metric(self, name: str) -> float:
        """Return the value of a metric without labels."""
        with urlopen(f"{self.page}/metrics", timeout=10) as answer:
            lines = answer.read().decode().splitlines()
        return next(float(line.split()[1]) for line in lines if line.startswith(f"{name} "))

    def in_haproxy(self) -> dict[str, str]:
        """Return HAProxy's state of each member's server."""
        return {row["member"]: row["haproxy"] for row in self.ask("/v1/lb")["servers"] if row["haproxy"]}

    def stop(self) -> None:
        for name, process in reversed(self.agents.items()):
            process.send_signal(signal.SIGTERM if name.startswith("lb-") else signal.SIGKILL)
        for process in self.servers.values():
            process.kill()
        for process in (*self.agents.values(), *self.servers.values()):
            with suppress(subprocess.TimeoutExpired):
                process.wait(20)

    def _answers(self, path: str) -> bool:
        with suppress(OSError):
            self.ask(path)
            return True
        return False

    def _run(self, command: list[str], log: str) -> Process:
        return start(command, self.folder / f"{log}.log")

    def _log(self, name: str) -> str:
        return (self.folder / f"{name}.log").read_text(errors="replace")


@contextmanager
def balanced_site(
    folder: Path, program: tuple[str, ...] = BALANCER, flags: dict[str, str | None] | None = None
) -> Iterator[BalancedSite]:
    """Yield a running `BalancedSite`, and stop its processes afterwards.

    `flags` overrides the load balancer's flags. A flag whose value is None is omitted.
    """
    site = BalancedSite(folder, program, flags or {})
    try:
        yield site
    finally:
        site.stop()
