"""A cluster of agent processes, each with its own loopback address."""

import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from types import TracebackType
from typing import Self

from benchmarks.comparison.agent_log import AgentLog
from benchmarks.comparison.contender import Contender, environment
from gossip.errors import GossipError
from gossip.ipc.client import AgentUnreachableError, Client

BLOCK = "127.9"
SEED = f"{BLOCK}.1.1"
"""The address of the first agent."""
MAX_AGENTS = 1000
HOSTS_PER_BLOCK = 250
RETRY_INTERVAL = "1s"
"""The join retry interval for both programs. Serf's default of 30 s would dominate the measurement."""
START_LIMIT = 60.0
"""Seconds to wait for a starting agent to respond."""
CONNECT_RETRY_DELAY = 0.002
"""Seconds between attempts to connect to a starting agent. This is the resolution of the start time."""
POLL_INTERVAL = 0.1
"""Seconds between polls of the parsed logs. Each line has its own timestamp, so precision is unaffected."""
REAP_LIMIT = 60.0


class TrialFailedError(Exception):
    """A trial cannot continue. The message gives the reason and the affected agents."""


class TooLateError(TrialFailedError):
    """An expected change did not happen within its time limit."""


class Agent:
    """One running agent."""

    def __init__(self, contender: Contender, name: str, host: str, seed: str | None) -> None:
        joining = (f"-retry-join={seed}", f"-retry-interval={RETRY_INTERVAL}") if seed else ()
        command = contender.agent(name, host, *joining)
        self.event_at = 0.0
        """The monotonic time of the latest user event, once `follow_events` has been called."""
        self._follower: threading.Thread | None = None
        self.name = name
        self.host = host
        self.process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            env=environment(),
        )
        assert self.process.stdout is not None
        self.log = AgentLog(contender, name, self.process.stdout)

    @property
    def pid(self) -> int:
        """The agent's process ID."""
        return self.process.pid

    def connect(self) -> Client:
        """Return an IPC connection as soon as the agent responds to a `members` request."""
        deadline = time.monotonic() + START_LIMIT
        while True:
            try:
                client = Client(f"{self.host}:7373")
                client.members()
            except AgentUnreachableError as error:
                if time.monotonic() > deadline or self.process.poll() is not None:
                    raise TrialFailedError(f"{self.name} does not answer: {error}; {self.log.tail}") from None
                time.sleep(CONNECT_RETRY_DELAY)
            else:
                return client

    def follow_events(self) -> None:
        """Keep `event_at` up to date from the agent's event stream, until the agent exits."""
        if self._follower is None:
            client = self.connect()
            client.stream("user")
            self._follower = threading.Thread(target=self._follow, args=(client,), daemon=True)
            self._follower.start()

    def _follow(self, client: Client) -> None:
        with client, suppress(GossipError):
            for _ in client.records():
                self.event_at = time.monotonic()

    def end(self) -> None:
        """Kill the process without a graceful leave, and wait for it to exit."""
        self.process.kill()
        self.process.wait(REAP_LIMIT)
        self.log.close()


class Cluster:
    """Up to `size` agents of one program. Leaving the `with` block kills them."""

    def __init__(self, contender: Contender, size: int) -> None:
        assert 0 < size <= MAX_AGENTS
        self.contender = contender
        self.size = size
        self.agents: list[Agent] = []
        self._launched = 0

    def __enter__(self) -> Self:
        """Return the cluster. No agents are running yet."""
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Kill all agents before waiting for any, because doing it one by one takes minutes under load."""
        for agent in self.agents:
            agent.process.kill()
        for agent in self.agents:
            agent.end()

    def start(self, per_second: float = 0.0) -> float:
        """Start all agents, at once or at the rate `per_second`, and return the time of the first start.

        All agents join the first agent.
        """
        began = time.monotonic()
        for number in range(self.size):
            if per_second:
                time.sleep(max(0.0, began + number / per_second - time.monotonic()))
            self.launch(SEED)
        return began

    def launch(self, seed: str | None) -> Agent:
        """Add an agent with a new name and address. It joins `seed`, or stays alone if that is None."""
        block, host = divmod(self._launched, HOSTS_PER_BLOCK)
        self._launched += 1
        agent = Agent(self.contender, f"n{self._launched}", f"{BLOCK}.{block + 1}.{host + 1}", seed)
        self.agents.append(agent)
        return agent

    def sees_all(self, agent: Agent) -> float | None:
        """Return the time since which `agent` lists all others as alive, or None if it does not."""
        return agent.log.changed_at if len(agent.log.alive) == len(self.agents) - 1 else None

    def propagation_time(self, member: str, state: str, since: float, limit: float) -> float:
        """Return the seconds from `since` until the last agent has logged that `member` is in `state`."""

        def logged_at(agent: Agent) -> float | None:
            at = agent.log.since(member, state)
            return at if at is not None and at >= since else None

        observers = [agent for agent in self.agents if agent.name != member]
        return max(self.until(f"{member} {state}", logged_at, limit, observers)) - since

    def until(
        self,
        what: str,
        when: Callable[[Agent], float | None],
        limit: float,
        observers: Sequence[Agent] | None = None,
    ) -> list[float]:
        """Wait until `when` returns a time for each of `observers` (default: all agents). Return the times.

        Raises:
            TooLateError: `when` still returns None for some agents after `limit` seconds.
            TrialFailedError: an agent has exited.
        """
        deadline = time.monotonic() + limit
        while True:
            times = {agent.name: when(agent) for agent in observers or self.agents}
            missing = [name for name, at in times.items() if at is None]
            if not missing:
                return [at for at in times.values() if at is not None]
            if ended := [agent for agent in self.agents if agent.process.poll() is not None]:
                raise TrialFailedError(f"{ended[0].name} has exited: {ended[0].log.tail}")
            if time.monotonic() > deadline:
                raise TooLateError(f"{what}: not within {limit:g} s for {', '.join(missing)}")
            time.sleep(POLL_INTERVAL)
