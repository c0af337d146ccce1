"""Runs real gossip and Serf agents as processes, each on its own loopback address.

Tests can start agents, query them with either command-line client, and stop them. Every wait has a timeout,
and every process that was started is killed when the test ends.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from gossip.errors import GossipError
from gossip.ipc.address import TcpAddress, host_text
from gossip.ipc.client import Client
from tests.support import forked
from tests.support.isolation import free_block
from tests.support.waiting import eventually

OURS = (sys.executable, "-m", "gossip")
SERF = ("serf",)
COMMAND_TIMEOUT = 30.0
START_TIMEOUT = 60.0


@dataclass
class Row:
    """One member in the output of the `members` command."""

    address: str
    status: str
    tags: Mapping[str, str]


@dataclass
class Agent:
    """A running agent. `program` is the command that started it, which is also its default client."""

    name: str
    host: str
    program: tuple[str, ...]
    process: forked.Process
    log: Path
    answers: list[str] = field(default_factory=list)

    @property
    def rpc(self) -> str:
        return f"{self.host}:7373"

    def signal(self, number: signal.Signals) -> None:
        os.kill(self.process.pid, number)

    def wait(self, seconds: float) -> int:
        return self.process.wait(seconds)

    def run(self, *words: str, client: tuple[str, ...] | None = None) -> subprocess.CompletedProcess[str]:
        """Run a subcommand of `gossip` or `serf` against this agent."""
        command, *rest = words
        return forked.run(
            [*(client or self.program), command, f"-rpc-addr={self.rpc}", *rest], COMMAND_TIMEOUT
        )

    def members(self, client: tuple[str, ...] | None = None) -> dict[str, Row]:
        """Return the members by name, or an empty dict if the agent does not respond.

        This uses the RPC socket unless `client` is given, because starting a client takes 0.2 s and tests
        poll.
        """
        if client is None:
            return self._asked()
        done = self.run("members", "-format=json", client=client)
        if done.returncode:
            return {}
        rows = json.loads(done.stdout)["members"] or []
        return {row["name"]: Row(row["addr"], row["status"], row["tags"]) for row in rows}

    def _asked(self) -> dict[str, Row]:
        try:
            with Client(self.rpc) as connection:
                found = connection.members()
        except GossipError:
            return {}
        return {
            member.name: Row(str(TcpAddress(host_text(member.addr), member.port)), member.status, member.tags)
            for member in found
        }

    def statuses(self) -> dict[str, str]:
        return {name: row.status for name, row in self.members().items()}


class Agents:
    """The agents of one test, in one block of loopback addresses."""

    def __init__(self, folder: Path) -> None:
        self._block = free_block()
        self._folder = folder
        self.all: list[Agent] = []

    def start(
        self,
        program: tuple[str, ...],
        name: str,
        *options: str,
        host: str = "",
        log_name: str = "",
        reply: Callable[[Agent], bool] = lambda agent: bool(agent.members()),
    ) -> Agent:
        """Start an agent and wait until it responds to RPC.

        The agent gets a new address unless `host` is given. `reply` checks whether the agent responds.
        """
        host = host or f"{self._block}.{len(self.all) + 1}"
        log = self._folder / f"{log_name or name}.log"
        process = forked.start(
            [*program, "agent", f"-node={name}", f"-bind={host}", f"-rpc-addr={host}:7373", *options], log
        )
        agent = Agent(name, host, program, process, log)
        self.all.append(agent)
        eventually(
            lambda: reply(agent), START_TIMEOUT, f"{name} to answer: {log.read_text(errors='replace')}"
        )
        return agent

    def stop(self) -> None:
        for agent in self.all:
            if agent.process.poll() is None:
                agent.process.kill()
            agent.process.wait(10)


@contextmanager
def agents(folder: Path) -> Iterator[Agents]:
    """Yield an `Agents` object, and kill all of its agents afterwards."""
    started = Agents(folder)
    try:
        yield started
    finally:
        started.stop()


def has_serf() -> bool:
    """Return whether Serf is installed."""
    return shutil.which("serf") is not None
