"""Runs a load balancer of any kind next to an agent, in any Trio program."""

import logging
import math
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from ipaddress import ip_address
from random import sample

import trio
from msgspec.structs import replace

from gossip.agent.agent import Agent
from gossip.agent.config.settings import AgentConfig
from gossip.agent.dry_start import listeners_of
from gossip.drain.protocol import TAG, VERSION
from gossip.errors import ConfigError, LocalProtocolError
from gossip.serving.listening import listening
from gossip.serving.log.exceptions import unwrap_group
from gossip.serving.log.handlers import fields_in_messages
from gossip.settings.duration import Seconds
from gossip.system.addresses import is_ip_address
from gossip.system.backoff import Backoff
from lb.balancer import Balancer
from lb.controller import Controller, DecisionTrigger
from lb.policy.error_rate import ErrorRates
from lb.policy.health import Health
from lb.policy.holds import HeldServers
from lb.policy.plan import Plan, PlanConfig, Server
from lb.policy.server_set import SettleConfig
from lb.policy.view import Check, CheckState, ServerName, ServerView, Traffic, WorkerView
from lb.queries.release_history import ReleaseHistory
from lb.queries.responder import DrainResponder
from lb.system.local_addresses import local_addresses
from lb.system.probes import find_refusing

log = logging.getLogger("lb")

RETRY = Backoff(1.0, 60.0)
"""The delays before a load balancer that has raised an exception is called again."""
DRAIN_TIME = 2.0
"""Seconds after a drain in which requests are assumed to finish, because a `Balancer` does not count them."""


class BalancerAdapter:
    """Makes a `DrainingBalancer` of a `Balancer`, and calls the latter's methods one at a time."""

    def __init__(self, balancer: Balancer) -> None:
        self.error_rates = ErrorRates()  # stays empty, because a `Balancer` counts no responses
        self._balancer = balancer
        self._lock = trio.Lock()
        self._plan = Plan(())
        self._drained_at: Mapping[Server, float] = {}
        self._healths: Mapping[Server, Health] = {}
        self._read_at = -math.inf

    async def apply(self, plan: Plan) -> None:
        """Pass `plan` on."""
        async with self._lock:
            await self._balancer.apply(plan)
        self._plan = plan

    async def drain(self, servers: Collection[Server]) -> None:
        """Pass the drained servers on, and note since when each is drained."""
        async with self._lock:
            await self._balancer.drain(servers)
        self._drained_at = {server: self._drained_at.get(server, trio.current_time()) for server in servers}

    async def healths(self) -> Mapping[Server, Health]:
        """Return the health check results, and find out which of the DOWN servers refuse connections."""
        async with self._lock:
            healths = await self._read_healths()
        down = [server for server, health in healths.items() if health is Health.DOWN]
        addresses = [(server.host, server.port) for server in down]
        refusing = await find_refusing(sample(addresses, len(addresses)))  # it tries only the first few
        return {**healths, **{s: Health.REFUSED for s in down if (s.host, s.port) in refusing}}

    async def disable(self, held: HeldServers) -> None:
        """Do nothing: a `Balancer` has no state beyond drained."""

    async def mark_down(self, servers: Collection[ServerName]) -> None:
        """Do nothing: a `Balancer` has no state beyond drained."""

    async def wait_while_quiet(self) -> None:
        """Return at once: a `Balancer` reports no activity."""

    async def _read_healths(self) -> Mapping[Server, Health]:
        start = trio.current_time()
        self._healths = await self._balancer.healths()
        self._read_at = start
        return self._healths

    async def view(
        self, *, newer_than: float | None = None, backends: Collection[str] | None = None
    ) -> WorkerView:
        """Return what follows from the health checks and from the calls so far."""
        async with self._lock:
            if newer_than is None or self._read_at < newer_than:
                with trio.CancelScope(shield=True):  # a `Balancer` need not expect its call to time out
                    await self._read_healths()
        servers = {server.full_name: self._view_of(server) for server in self._plan.servers}
        return WorkerView(taken_at=self._read_at, servers=servers)

    def _view_of(self, server: Server) -> ServerView:
        health, drained_at = self._healths.get(server, Health.UNKNOWN), self._drained_at.get(server)
        if drained_at is not None or health.is_drained:
            traffic = Traffic.DRAINED
        elif health.is_down:
            traffic = Traffic.DOWN
        else:
            traffic = Traffic.ACTIVE if server.weight else Traffic.NO_WEIGHT
        check = Check(CheckState.PASSED if health.is_up else CheckState.NONE)
        if health.is_down:
            check = Check(CheckState.FAILED, health.value)
        is_finishing = drained_at is not None and trio.current_time() < drained_at + DRAIN_TIME
        return ServerView(traffic, health, check, weight=server.weight, requests=int(is_finishing))


async def run_balancer(
    agent: Agent,
    balancer: Balancer,
    *,
    plan: PlanConfig = PlanConfig(),  # noqa: B008 - frozen
    settle: SettleConfig = SettleConfig(),  # noqa: B008 - frozen
) -> None:
    """Keep the servers of `balancer` in step with the members that `agent` sees, until cancelled.

    `plan` says which members are servers, and `settle` says how long changes are debounced. While this
    function runs, the agent has the tag ``lb_drain``, so that deploys and leaving members wait for
    `balancer`. At the end, `balancer` keeps its last plan.

    Raises:
        ConfigError: `balancer` has raised it, so an operator must change something first.
    """
    await agent.ready.wait()  # the first plan replaces that of an earlier run, so it must have all members
    adapter = BalancerAdapter(balancer)
    controller = Controller(settle, with_agent_listeners(agent.config, plan), adapter, DecisionTrigger())
    history = ReleaseHistory()
    failures = 0
    with listening(agent.driver.observers, controller.observe), _announced(agent), fields_in_messages(log):
        while True:
            began = trio.current_time()
            error = await _run_until_failure(agent, controller, adapter, history)
            if isinstance(error, ConfigError):
                raise error
            # The load balancer may be down for a moment, or the caller's code may have a bug.
            failures = 1 if trio.current_time() - began > RETRY.maximum else failures + 1
            extra = {"reason": str(error), "retry_in": Seconds(RETRY.delay(failures))}
            log.error("balancer failed", extra=extra, exc_info=error)
            await trio.sleep(RETRY.delay(failures))


async def _run_until_failure(
    agent: Agent, controller: Controller, adapter: BalancerAdapter, history: ReleaseHistory
) -> BaseException:
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(controller.run, agent)
            nursery.start_soon(
                DrainResponder(agent, controller.policy, controller.exclude, adapter, history).run
            )
    except Exception as error:
        return unwrap_group(error)
    raise AssertionError("the controller runs until it is cancelled")


@contextmanager
def _announced(agent: Agent) -> Iterator[None]:
    """Give `agent` the tag of a load balancer for the duration of the block, unless it has that tag."""
    has_tag = TAG in agent.tags.own
    with suppress(LocalProtocolError):  # the agent is leaving
        agent.set_tags({TAG: VERSION, **agent.driver.node.tags})
    try:
        yield
    finally:
        with suppress(LocalProtocolError):
            agent.set_tags(
                {tag: value for tag, value in agent.driver.node.tags.items() if has_tag or tag != TAG}
            )


def with_agent_listeners(agent: AgentConfig, plan: PlanConfig) -> PlanConfig:
    """Return `plan` for a load balancer that runs next to this agent.

    The agent's own listeners are never servers, because HTTP requests must not reach gossip's own ports.
    Loopback addresses are allowed if the agent is bound to one, because its peers are then on this machine.
    """
    return replace(
        plan,
        own_listeners=plan.own_listeners | frozenset(_listeners(agent)),
        own_hosts=plan.own_hosts | local_addresses(),
        allow_loopback=plan.allow_loopback or _is_on_loopback(agent),
    )


def _is_on_loopback(config: AgentConfig) -> bool:
    host = config.bind_endpoint.host
    return ip_address(host).is_loopback if is_ip_address(host) else host == "localhost"


def _listeners(config: AgentConfig) -> Iterable[tuple[str, int]]:
    endpoints = (*listeners_of(config).values(), config.advertise_endpoint)
    return [(endpoint.host, endpoint.port) for endpoint in endpoints if endpoint is not None]
