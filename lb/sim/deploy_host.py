"""The simulated `gossip.deploy.host.DeployHost`: runs the real ``gossip deploy`` coroutine on virtual time.

The deploy changes the tags of a simulated agent, and its Serf queries cross the simulated network. Its
command stops the host's server, and starts the new release.
"""

from __future__ import annotations

from functools import partial
from math import inf
from random import Random
from types import coroutine
from typing import TYPE_CHECKING, NamedTuple

from gossip.deploy.host import (
    PRESENT,
    AgentLostError,
    CheckScope,
    ClusterView,
    DeployWarning,
    Headers,
    Interrupted,
    MemberView,
    ProbeResult,
    Risk,
)
from gossip.drain.holds import Phase, holds_in
from gossip.errors import ConfigError, LocalProtocolError
from gossip.serf.effects import QueryAnswered
from gossip.serf.queries import QueryRequest
from lb.sim.servers import Release

if TYPE_CHECKING:
    from collections import deque
    from collections.abc import Callable, Collection, Coroutine, Generator, Mapping, Sequence

    from gossip.deploy.host import DeployHost, Headers
    from gossip.deploy.outcome import DeployOutcome, Options
    from gossip.deploy.skips import Skips
    from gossip.drain.targets import Endpoint
    from gossip.serf.effects import Effect
    from gossip.sim.cluster import Cluster
    from lb.sim.hold_keeper import SimulatedHoldKeeper
    from lb.sim.servers import Servers

    Procedure = Callable[[DeployHost, Options], Coroutine[float, None, DeployOutcome | None]]

MAX_BROADCAST_TIME = 0.5
"""The maximum seconds for which a change of tags blocks, while the agent gossips the change."""
MAX_REQUEST_TIME = 0.02
"""The maximum seconds for which a change of tags blocks if it does not wait for the broadcast."""
PROBE_TIMEOUT = 1.0
DEATH_DELAY = 3.0
"""Seconds for which `Release.DIES` works."""
TERMINATED = 143
"""The exit code after SIGTERM."""


class DeployCommand(NamedTuple):
    """What the command of a deploy does. It stops the old server when half of its duration is over."""

    release: Release
    duration: float
    startup_time: float  # seconds from the command's exit until the new server listens


class Site(NamedTuple):
    """The parts of a simulated site that a deploy uses."""

    cluster: Cluster
    servers: Servers
    agents: Mapping[str, SimulatedHoldKeeper]  # the latest agent of each host
    log: deque[str]


@coroutine
def _suspend(seconds: float) -> Generator[float, None, None]:
    yield seconds


class SimulatedDeploy:
    """One process on the host `name` that runs `procedure`, such as a deploy. Times are simulated."""

    def __init__(
        self, site: Site, name: str, procedure: Procedure, options: Options, command: DeployCommand
    ) -> None:
        self.host_name = name
        self.options = options
        self.on_command: Callable[[], None] = lambda: None  # called when the command starts
        self.on_exit: list[Callable[[DeployOutcome], None]] = []
        self.is_running = True
        self.outcome: DeployOutcome | None = None  # stays None if the process is killed or finds no agent
        self._warnings: list[DeployWarning] = []
        self.started_at = site.cluster.now
        self.ended_at = inf
        self._has_output = True
        self.has_seen_own_failure = False  # whether a deploy had failed on its host before its command
        self.command_started_at: float | None = None
        self.is_command_running = False
        self.command_ended_at = 0.0
        self._cluster, self._servers, self._agents, self._log = site
        self._command = command
        self._exit_code: int | None = None
        self._rng = Random(f"deploy/{site.cluster.seed}/{options.id}")
        self._agent: SimulatedHoldKeeper | None = None  # None while there is no connection
        self._connections = 0
        self._responses: dict[str, bytes] = {}
        self._awaited: tuple[int, Collection[str]] | None = None  # the open query's token and recipients
        self._step = 0  # a timer of an earlier step does nothing
        self._procedure = procedure(self, options)

    def __str__(self) -> str:
        """Return the deploy's name for the log."""
        return f"deploy {self.options.id} on {self.host_name}"

    # --- the process

    def resume(self) -> None:
        """Let the process continue right after the current event."""
        self._cluster.schedule.at(self._cluster.now, partial(self._run, self._step))

    def kill(self) -> None:
        """End the process as SIGKILL does. Its command keeps running."""
        self.is_running, self.ended_at = False, self._cluster.now
        self._agents[self.host_name].owners.discard(self.options.id)

    def close_output(self) -> None:
        """Close the ssh connection that has started the process."""
        self._has_output = False

    def terminate(self) -> None:
        """Handle SIGTERM: pass the signal on to the command if that is running, or else clean up."""
        if self.is_command_running:
            self._end_command(TERMINATED)
        else:
            self._run(self._step, Interrupted(TERMINATED))

    def observe(self, effects: Sequence[Effect]) -> None:
        """Take the responses to the open query from the agent's effects."""
        if self._awaited is None or self._agent is not self._agents[self.host_name]:
            return
        token, members = self._awaited
        for effect in effects:
            if isinstance(effect, QueryAnswered) and effect.token == token:
                self._responses[effect.origin] = effect.payload
                if len(self._responses) == len(members):
                    self.resume()

    def _run(self, step: int, signal: Interrupted | None = None) -> None:
        if step != self._step or not self.is_running:
            return
        self._step += 1
        try:
            seconds = self._procedure.throw(signal) if signal else self._procedure.send(None)
        except StopIteration as end:
            self.kill()
            self.outcome = end.value
            for callback in self.on_exit:
                callback(end.value)
        except (AgentLostError, ConfigError, Interrupted) as error:
            self.log(f"failed: {error}")
            self.kill()
        else:
            self._cluster.schedule.at(self._cluster.now + seconds, partial(self._run, self._step))

    def _connected(self) -> SimulatedHoldKeeper:
        """Return the agent. A request fails if the agent has restarted since the previous request."""
        if self._agent is None and self._agents[self.host_name].responds:
            self._agent = self._agents[self.host_name]
            self._agent.owners.add(self.options.id)
            self._connections += 1
        if self._agent is None or not self._agent.responds:
            raise self._disconnect("the agent does not respond")
        return self._agent

    def _disconnect(self, reason: object) -> AgentLostError:
        self._agent = None
        return AgentLostError(str(reason))

    # --- the methods of `gossip.deploy.host.DeployHost`

    def now(self) -> float:
        """Return the monotonic time."""
        return self._cluster.now

    def wall_time(self) -> float:
        """Return the time by this host's clock."""
        return self._cluster.now + self._cluster.hosts[self.host_name].offset

    def random(self) -> float:
        """Return a random number from 0 to 1."""
        return self._rng.random()

    def log(self, text: str) -> None:
        """Add a line to the site's log."""
        self._log.append(f"{self._cluster.now:9.3f}  {self}: {text}")

    def note_wait(self, text: str) -> None:
        """Do nothing, because no operator watches the site's log."""

    def warn(self, warning: DeployWarning) -> None:
        """Add a warning to the site's log, and remember the warning."""
        self.log(warning.line)
        self._warnings.append(warning)

    def announced_risks(self, balancer: str) -> set[Risk]:
        """Return the risks at `balancer` that this deploy has warned about."""
        risks = set()
        for _, risk, balancers in self._warnings:
            is_affected = balancer in balancers or risk is Risk.NO_BALANCER_KNOWN
            if risk is not None and is_affected:
                risks.add(risk)
        return risks

    async def sleep(self, seconds: float) -> None:
        """Wait."""
        await _suspend(seconds)

    async def view(self) -> ClusterView:
        """Return the members, after one attempt to reconnect if necessary."""
        members = {
            each.name: MemberView(each.name, each.status.name.lower(), each.tags, each.address.host)
            for each in self._connected().node.members()
        }
        if self.command_started_at is None:
            self.has_seen_own_failure |= any(
                h.phase is Phase.FAILED for h in holds_in(members[self.host_name].tags)
            )
        return ClusterView(members.pop(self.host_name), list(members.values()), self._connections)

    async def recently_gone(self, seconds: float) -> Collection[str]:
        """Return the members that left or failed in the last `seconds`."""
        members, earliest = self._connected().node.members(), self.wall_time() - seconds
        return {m.name for m in members if m.status.name.lower() not in PRESENT and m.changed_at > earliest}

    async def change_tags(self, tags: Mapping[str, str], delete: Sequence[str], *, wait: bool) -> None:
        """Change the agent's tags in one step."""
        agent = self._connected()
        try:
            agent.set_tags(
                {tag: value for tag, value in {**agent.node.tags, **tags}.items() if tag not in delete}
            )
        except LocalProtocolError as error:
            raise self._disconnect(error) from None
        await _suspend((MAX_BROADCAST_TIME if wait else MAX_REQUEST_TIME) * self._rng.random())
        self._connected()

    async def query(
        self, name: str, payload: bytes, members: Collection[str], seconds: float
    ) -> Mapping[str, bytes]:
        """Return the responses of `members` once all have responded, or after `seconds`."""
        agent = self._connected()
        request = QueryRequest(
            name=name, payload=payload, nodes=tuple(members), wants_acks=False, timeout=seconds
        )
        try:
            now = agent.host.local_time(self._cluster.now)
            token = agent.node.query(request, now)
        except LocalProtocolError as error:
            raise self._disconnect(error) from None
        self._awaited, self._responses = (token, members), {}
        self._cluster.driver.flush(agent.host)
        try:
            await _suspend(seconds)
        finally:
            self._awaited = None
        self._connected()
        return self._responses

    async def probe(
        self, endpoint: Endpoint, check: str, headers: Headers, wait: float, scope: CheckScope, skips: Skips
    ) -> ProbeResult:
        """Return whether `endpoint` is ready."""
        process = self._servers.ports_of(self._cluster.hosts[self.host_name]).get(endpoint[1])
        if process is not None and check and process.release is Release.HANG:
            await _suspend(PROBE_TIMEOUT)
            return ProbeResult("no response")
        if process is not None and check and not process.passes_check:
            return ProbeResult("status 503", status=503)
        return ProbeResult("connection refused") if process is None else ProbeResult(status=200)

    def listener(self, endpoint: Endpoint) -> object:
        """Return the process that listens at `endpoint`, or an empty tuple."""
        return self._servers.ports_of(self._cluster.hosts[self.host_name]).get(endpoint[1], ())

    def is_output_closed(self) -> bool:
        """Return whether the ssh connection has closed."""
        return not self._has_output

    def start_command(self) -> str:
        """Start the command. It outlives this process."""
        self.is_command_running, self.command_started_at = True, self._cluster.now
        self.on_command()
        schedule, duration = self._cluster.schedule, self._command.duration
        schedule.at(schedule.now + duration / 2, self._replace_server)
        schedule.at(schedule.now + duration, partial(self._end_command, 0))
        return ""

    async def wait_for_command(self, seconds: float) -> int | None:
        """Return the command's exit code, or None if it is still running after `seconds`."""
        if self.is_command_running:
            await _suspend(seconds)
        return self._exit_code

    def poll_leftover_processes(self) -> bool:
        """Return False: the simulated command leaves nothing behind."""
        return False

    # --- the command

    def _replace_server(self) -> None:
        if self.is_command_running:
            self._servers.stop(self._cluster.hosts[self.host_name])
            delay = self._command.duration / 2 + self._command.startup_time
            self._cluster.schedule.at(self._cluster.now + delay, self._start_server)

    def _start_server(self) -> None:
        host = self._cluster.hosts[self.host_name]
        if self._command.release is not Release.CRASH and not self._servers.runs(host):
            self._servers.listen(host)
            for process in self._servers.ports_of(host).values():
                process.release = self._command.release
            if self._command.release is Release.DIES:
                self._cluster.schedule.at(self._cluster.now + DEATH_DELAY, self._die)

    def _die(self) -> None:
        host = self._cluster.hosts[self.host_name]
        if any(process.release is Release.DIES for process in self._servers.ports_of(host).values()):
            self._servers.stop(host)

    def _end_command(self, exit_code: int) -> None:
        if self.is_command_running:
            self.is_command_running, self._exit_code = False, exit_code
            self.command_ended_at = self._cluster.now
            self.resume()
