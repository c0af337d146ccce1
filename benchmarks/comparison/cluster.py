"""A cluster of agent processes, each with its own address."""

import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from types import TracebackType
from typing import Self

from benchmarks.comparison.agent_log import AgentLog
from benchmarks.comparison.contender import Contender, environment
from benchmarks.comparison.figures import NEVER
from benchmarks.comparison.network import Loopback
from gossip.errors import GossipError
from gossip.ipc.client import AgentUnreachableError, Client
from gossip.ipc.fields import text

SEED = f"{Loopback.block}.1.1"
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
CALM = 3.0
"""Seconds after the last join until its broadcasts have died down."""
STARTS_PER_SECOND = 20
"""The rate at which agents are started, similar to containers when a service scales up."""


class TrialFailedError(Exception):
    """A trial cannot continue. The message gives the reason and the affected agents."""


class TooLateError(TrialFailedError):
    """An expected change did not happen within its time limit."""


class Agent:
    """One running agent."""

    def __init__(self, contender: Contender, name: str, host: str, command: Sequence[str]) -> None:
        self.events: dict[str, float] = {}
        """The monotonic time at which each user event arrived, by name. See `follow_events`."""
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
        """Keep `events` up to date from the agent's event stream, until the agent exits."""
        if self._follower is None:
            client = self.connect()
            client.stream("user")
            self._follower = threading.Thread(target=self._follow, args=(client,), daemon=True)
            self._follower.start()

    def _follow(self, client: Client) -> None:
        with client, suppress(GossipError):
            for pushed in client.records():
                self.events.setdefault(text(pushed.record.fields, "Name"), time.monotonic())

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
        self.network = Loopback()
        self.seed = SEED
        """The address that agents join."""
        self.options: Sequence[str] = ()
        """Additional flags for new agents."""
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

        All agents join `seed`.
        """
        began = time.monotonic()
        for number in range(self.size):
            if per_second:
                time.sleep(max(0.0, began + number / per_second - time.monotonic()))
            self.launch(self.seed)
        return began

    def launch(self, seed: str | None) -> Agent:
        """Add an agent with a new name and address. It joins `seed`, or stays alone if that is None."""
        block, number = divmod(self._launched, HOSTS_PER_BLOCK)
        self._launched += 1
        name, host = f"n{self._launched}", f"{self.network.block}.{block + 1}.{number + 1}"
        joining = (f"-retry-join={seed}", f"-retry-interval={RETRY_INTERVAL}") if seed else ()
        self.network.add(host)
        command = self.contender.agent(name, host, *joining, *self.options)
        agent = Agent(self.contender, name, host, self.network.command_on(host, command))
        self.agents.append(agent)
        return agent

    def converge(self) -> None:
        """Wait until all started agents see each other, and the broadcasts of their joins have ended."""
        self.until("a first contact", lambda agent: agent.log.changed_at or None, START_LIMIT)
        time.sleep(CALM)
        for agent in self.agents:
            if self.sees_all(agent) is None:  # gossip has missed it, and its next push/pull may take a minute
                with agent.connect() as client:
                    client.join([other.host for other in self._unseen_by(agent)] or [self.seed])
        self.until("all see all", self.sees_all, START_LIMIT)

    def sees_all(self, agent: Agent) -> float | None:
        """Return when the member list of `agent` last changed, or None if it lacks one of the agents."""
        return None if self._unseen_by(agent) else agent.log.changed_at

    def _unseen_by(self, agent: Agent) -> list[Agent]:
        return [other for other in self.agents if other is not agent and other.name not in agent.log.alive]

    def logged_by_all(self, member: Agent, state: str, after: float, deadline: float) -> float:
        """Return when the last other agent logged `member` as `state`, or `NEVER` at `deadline`."""
        others = [agent for agent in self.agents if agent is not member]
        return self.latest(lambda agent: agent.log.since(member.name, state, after), deadline, others)

    def latest(
        self, when: Callable[[Agent], float | None], deadline: float, observers: Sequence[Agent] | None = None
    ) -> float:
        """Return the latest of the times that `until` waits for, or `NEVER` if it is after `deadline`."""
        try:
            last = max(self.until("the change", when, deadline - time.monotonic(), observers))
        except TooLateError:
            return NEVER
        return last if last <= deadline else NEVER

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
