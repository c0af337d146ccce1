"""Runs a balancer beside an agent, in any Trio program."""

import logging
from collections.abc import Iterable, Mapping
from ipaddress import ip_address
from pathlib import Path
from random import sample

import trio
from msgspec.structs import replace

from gossip.agent.agent import Agent
from gossip.agent.config.endpoint import HTTP_PORT, parse_listener
from gossip.agent.config.settings import AgentConfig
from gossip.errors import ConfigError
from gossip.settings.duration import Seconds
from lb.balancer import Balancer
from lb.controller import Controller, DecisionTrigger
from lb.local_addresses import local_addresses
from lb.policy.health import Health
from lb.policy.plan import PlanConfig, Server
from lb.policy.server_set import SettleConfig
from lb.probes import find_refusing

log = logging.getLogger("lb")

RETRY_DELAY = 1.0
"""Seconds until a balancer that failed is tried again; doubled with each failure in a row."""
MAX_RETRY_DELAY = 60.0


class RefusalProbingBalancer:
    """A balancer that may know only UP and DOWN; whether a server refuses connections is found here."""

    def __init__(self, balancer: Balancer) -> None:
        self.apply, self.drain = balancer.apply, balancer.drain
        self._balancer = balancer

    async def healths(self) -> Mapping[Server, Health]:
        """Return the balancer's verdicts; a process that is gone need not be waited for."""
        healths = await self._balancer.healths()
        down = [server for server, health in healths.items() if health is Health.DOWN]
        places = [(server.host, server.port) for server in down]
        refusing = await find_refusing(sample(places, len(places)))  # it tries only some of many
        return {**healths, **{s: Health.REFUSED for s in down if (s.host, s.port) in refusing}}


async def run_balancer(
    agent: Agent,
    balancer: Balancer,
    *,
    plan: PlanConfig = PlanConfig(),  # noqa: B008 - frozen
    settle: SettleConfig = SettleConfig(),  # noqa: B008 - frozen
) -> None:
    """Keep the servers of `balancer` in step with the members that `agent` sees, until cancelled.

    `plan` says which members are servers, `settle` how long changes wait. Nothing else in the program is
    changed, and the balancer keeps its last plan at the end.

    Raises:
        ConfigError: `balancer` raised it: a person must change something first.
    """
    await agent.ready.wait()  # the first plan has all present members: it replaces that of an earlier run
    controller = Controller(
        settle, with_agent_listeners(agent.config, plan), RefusalProbingBalancer(balancer), DecisionTrigger()
    )
    agent.driver.observers.append(controller.observe)
    delay = RETRY_DELAY
    try:
        while True:
            began = trio.current_time()
            try:
                await controller.run(agent)
            except ConfigError:
                raise
            except Exception as error:
                # Not ours to judge: nginx may be down for the moment, or the caller's code has a bug.
                if trio.current_time() - began > MAX_RETRY_DELAY:
                    delay = RETRY_DELAY
                extra = {"reason": str(error), "retry_in": Seconds(delay)}
                log.error("balancer failed", extra=extra, exc_info=True)
            await trio.sleep(delay)
            delay = min(2 * delay, MAX_RETRY_DELAY)
    finally:
        agent.driver.observers.remove(controller.observe)


def with_agent_listeners(agent: AgentConfig, plan: PlanConfig) -> PlanConfig:
    """Return `plan` for a balancer beside this agent.

    The agent's own listeners are never servers: they would get requests for our own protocols. Loopback
    addresses are servers if the agent is bound to one, because its peers are then on this machine, too.
    """
    return replace(
        plan,
        own_listeners=plan.own_listeners | frozenset(_listeners(agent)),
        own_hosts=plan.own_hosts | local_addresses(),
        allow_loopback=plan.allow_loopback or _is_on_loopback(agent),
    )


def _is_on_loopback(config: AgentConfig) -> bool:
    host = config.bind_endpoint.host
    if host == "localhost":
        return True
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return False


def _listeners(config: AgentConfig) -> Iterable[tuple[str, int]]:
    page = parse_listener(config.http, HTTP_PORT) if config.http else None
    endpoints = (config.bind_endpoint, config.advertise_endpoint, config.rpc_endpoint, page)
    return [(e.host, e.port) for e in endpoints if e is not None and not isinstance(e, Path)]
