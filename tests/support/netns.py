"""Runs agents in separate network namespaces, so that tests can inject real network faults.

This needs root, `ip` and `iptables`. One namespace acts as the switch. Each agent has its own namespace with
one address. All namespaces are deleted when the test ends.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from random import randrange

from tests.support import forked
from tests.support.agents import OURS, Agent, Row
from tests.support.waiting import eventually

SETUP_TIMEOUT = 20.0


@cache
def unavailable_reason() -> str:
    """Return why this machine cannot use network namespaces, or "" if it can."""
    if os.geteuid() != 0:
        return "network namespaces need root"
    missing = [tool for tool in ("ip", "iptables") if shutil.which(tool) is None]
    if missing:
        return f"missing: {', '.join(missing)}"
    name = f"gossip-try-{os.getpid()}"
    if subprocess.run(["ip", "netns", "add", name], capture_output=True, check=False).returncode:
        return "network namespaces cannot be made here"
    try:
        rule = [
            "iptables",
            "-A",
            "INPUT",
            "-p",
            "udp",
            "-m",
            "length",
            "--length",
            "1000:65535",
            "-j",
            "DROP",
        ]
        tried = subprocess.run(["ip", "netns", "exec", name, *rule], capture_output=True, check=False)
        return "iptables does not work in a namespace" if tried.returncode else ""
    finally:
        run("ip", "netns", "del", name)


def run(*words: str) -> None:
    """Run a system command. If it fails, the exception includes its error output."""
    done = subprocess.run(words, capture_output=True, text=True, timeout=SETUP_TIMEOUT, check=False)
    assert done.returncode == 0, f"{' '.join(words)}: {done.stderr}"


class NamespacedAgent(Agent):
    """An agent in a namespace. gossip is queried over a Unix socket, Serf from inside the namespace."""

    namespace = ""

    @property
    def rpc(self) -> str:
        return f"unix:{self.log.with_suffix('.sock')}" if self.program == OURS else "127.0.0.1:7373"

    def run(self, *words: str, client: tuple[str, ...] | None = None) -> subprocess.CompletedProcess[str]:
        command, *rest = words
        asked = [*(client or self.program), command, f"-rpc-addr={self.rpc}", *rest]
        return forked.run(asked, 60.0, self.namespace)

    def _asked(self) -> dict[str, Row]:
        return super()._asked() if self.program == OURS else self.members(client=self.program)

    def forbid(self, *rule: str) -> None:
        """Drop incoming packets that match an iptables rule."""
        run("ip", "netns", "exec", self.namespace, "iptables", "-A", "INPUT", *rule, "-j", "DROP")


class Namespaces:
    """The namespaces and the agents of one test."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._mark = f"{os.getpid()}-{randrange(1_000_000)}"
        self._names: list[str] = []
        self.agents: list[NamespacedAgent] = []
        self._switch = self._add("sw")
        run("ip", "-n", self._switch, "link", "add", "br0", "type", "bridge")
        run("ip", "-n", self._switch, "link", "set", "br0", "up")

    def _add(self, name: str) -> str:
        full = f"gossip-{self._mark}-{name}"
        run("ip", "netns", "add", full)
        self._names.append(full)
        run("ip", "-n", full, "link", "set", "lo", "up")
        return full

    def place(self) -> tuple[str, str]:
        """Create a namespace, and return its name and address."""
        number = len(self._names)
        space, host = self._add(f"n{number}"), f"10.99.0.{number}"
        run("ip", "-n", space, "link", "add", "eth0", "type", "veth", "peer", "name", f"p{number}",
            "netns", self._switch)  # fmt: skip
        run("ip", "-n", self._switch, "link", "set", f"p{number}", "master", "br0", "up")
        run("ip", "-n", space, "addr", "add", f"{host}/24", "dev", "eth0")
        run("ip", "-n", space, "link", "set", "eth0", "up")
        run("ip", "-n", space, "route", "add", "default", "dev", "eth0")
        return space, host

    def join_switch(self) -> None:
        """Connect the caller's namespace, which must be new, to the switch with the address 10.99.0.250."""
        run("ip", "link", "add", "eth0", "type", "veth", "peer", "name", "p0", "netns", self._switch)
        run("ip", "-n", self._switch, "link", "set", "p0", "master", "br0", "up")
        run("ip", "addr", "add", "10.99.0.250/24", "dev", "eth0")
        run("ip", "link", "set", "eth0", "up")

    def start(
        self,
        name: str,
        *options: str,
        program: tuple[str, ...] = OURS,
        starter: Sequence[str] = (),
        log: str = "",
        waits: bool = True,
        after: NamespacedAgent | None = None,
        network: Sequence[str] = (),
    ) -> NamespacedAgent:
        """Start an agent in a new namespace, or in the namespace of a stopped agent.

        `starter` replaces the command that starts gossip. `network` lists `ip` commands to run before the
        start.
        """
        space, host = (after.namespace, after.host) if after else self.place()
        for command in network:
            run("ip", "-n", space, *command.split())
        path = self._folder / f"{log or name}.log"
        agent = NamespacedAgent(name, host, program, None, path)  # type: ignore[arg-type] # set below
        agent.namespace = space
        command = [*(starter or program), "agent", f"-node={name}", f"-bind={host}", f"-rpc-addr={agent.rpc}"]
        agent.process = forked.start([*command, *options], path, space)
        self.agents.append(agent)
        if waits:
            eventually(lambda: bool(agent.members()), 30, f"{name} to answer: {path.read_text()}")
        return agent

    def stop(self) -> None:
        for agent in self.agents:
            if agent.process.poll() is None:
                agent.process.kill()
            agent.process.wait(10)
        for name in self._names:
            subprocess.run(["ip", "netns", "del", name], capture_output=True, check=False)


@contextmanager
def namespaces(folder: Path) -> Iterator[Namespaces]:
    """Yield a `Namespaces` object. Afterwards, kill its agents and delete its namespaces."""
    made = Namespaces(folder)
    try:
        yield made
    finally:
        made.stop()


QUICK_ANTI_ENTROPY = (
    sys.executable,
    "-c",
    "import sys\n"
    "from msgspec.structs import replace\n"
    "from gossip.swim.config import SwimConfig\n"
    "quick = replace(SwimConfig.local(), push_pull_interval=0.2)\n"
    "SwimConfig.local = classmethod(lambda cls: quick)\n"
    "from gossip.cli.main import main\n"
    "sys.exit(main())\n",
)
"""A command that starts gossip with a push/pull interval of 0.2 s in the `local` profile."""
