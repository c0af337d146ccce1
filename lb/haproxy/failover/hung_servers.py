"""Brings requests that wait on a dead host to another server.

A host that is frozen or cut off refuses nothing, so HAProxy waits until `timeout server`. No single witness
may end that: a server can be slow, and an agent can die alone. Three things must come together: HAProxy
counts requests there and no answers; gossip, asked to probe the member at once, misses it; and the server
does not react to us either. Where this agent hears nobody, the fault may be its own, and nothing is cut.
"""

import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from math import ceil
from typing import TypeVar

import trio

from gossip.agent.agent import Agent
from gossip.backoff import Backoff
from gossip.serf.members import MemberStatus
from gossip.serf.node import SerfNode
from gossip.settings.duration import Seconds
from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.api.master import POLL_INTERVAL
from lb.haproxy.api.statistics import ServerStatistics
from lb.haproxy.balancer import HAProxyBalancer
from lb.haproxy.config.parser import ServerName
from lb.haproxy.failover.http_probe import find_lifeless
from lb.haproxy.failover.sock_destroy import (
    ForbiddenError,
    TcpConnection,
    close_connections,
    find_connections,
    may_close,
)
from lb.haproxy.failover.stall_detector import Silence
from lb.haproxy.process.inspection import has_our_network
from lb.policy.plan import Server, ServerKey

log = logging.getLogger("lb")

LOOK_INTERVAL = 0.2
"""Seconds between two looks at HAProxy's statistics."""
IDLE_INTERVAL = 0.5
"""The same while there are no requests."""
LOOK_PER_SERVER = 0.0005
"""The same for each server, where they are many: a thousand take some 20 ms to look at."""
PROBE_BACKOFF = Backoff(1.0, 60.0)
"""Seconds until gossip is asked again about a server that stays silent while its member lives, as one does
that has only websockets; doubled each time."""
RETURN_INTERVAL = 1.0
"""Seconds between two questions to a lost server: does it live again?"""
DRAIN_PATIENCE = 1.0
"""Seconds until a drain must have reached HAProxy, which takes some milliseconds."""
TCP_GIVES_UP = 2.5
"""Seconds after which the kernel has closed the connections on which a vanished host had a request."""
HEARD_WITHIN = 1.5
"""Probe intervals since a member was heard, after which this agent may be the one that is cut off."""

PORTIONS, MIN_PORTION, PORTION_INTERVAL = 5, 10, 0.02
"""Requests go to other servers in so many portions of at least this size, seconds apart: small servers have
room for five or ten new connections, and three in a row that find none would mark them DOWN."""

Each = TypeVar("Each")
Statistics = Mapping[ServerName, ServerStatistics]


class _Pace:
    """When to repeat a question whose answer is likely to be the same."""

    __slots__ = ("_attempts", "due")

    def __init__(self) -> None:
        self.due = 0.0
        self._attempts = 0

    def asked(self, now: float) -> None:
        self._attempts += 1
        self.due = now + PROBE_BACKOFF.delay(self._attempts)


class _Doubt:
    """What was asked about a silent server: gossip, and the server itself."""

    __slots__ = ("gossip", "server")

    def __init__(self) -> None:
        self.gossip = _Pace()
        self.server = _Pace()


class HungServerFailover:
    """Watches the servers of `balancer` in `haproxy`; keep `run` running."""

    __slots__ = ("_avoid", "_balancer", "_doubts", "_haproxy", "_lost", "_return_at", "_silence", "obstacle")

    def __init__(
        self, balancer: HAProxyBalancer, haproxy: HAProxy, avoid: Callable[[frozenset[ServerKey]], None]
    ) -> None:
        """Watch the servers of `balancer`; `avoid` is told which of them are lost although checks pass."""
        self._balancer = balancer
        self._avoid = avoid
        self._haproxy = haproxy
        self._silence = Silence()
        self._doubts: dict[ServerName, _Doubt] = {}
        self._lost: dict[ServerName, float] = {}  # given up by all witnesses, and silent since when
        self._return_at = 0.0  # when to look whether they live again
        self.obstacle: str | None = None  # see `find_obstacle`; None until HAProxy has answered

    async def run(self, agent: Agent) -> None:
        """Watch until cancelled."""
        while True:
            began = trio.current_time()
            found: Statistics = {}
            with suppress(HAProxyError):  # `lb.haproxy.process.outage_monitor` reports it
                if self.obstacle is None:
                    await self._look_for_obstacle()
                found = await self._haproxy.runtime.statistics()
                await self._judge(agent, found)
            interval = IDLE_INTERVAL if self._silence.is_idle else LOOK_INTERVAL
            rows = max(len(found), len(self._balancer.servers))  # the table also has the user's own servers
            await trio.sleep_until(began + max(interval, LOOK_PER_SERVER * rows))

    async def _look_for_obstacle(self) -> None:
        self.obstacle = await find_obstacle(self._haproxy)
        if self.obstacle:
            log.warning("requests at a frozen host may fail", extra={"reason": self.obstacle})

    async def _judge(self, agent: Agent, found: Statistics) -> None:
        now = trio.current_time()
        servers = self._balancer.servers
        silent = {name: since for name, since in self._silence.look(found, now).items() if name in servers}
        self._ask_gossip(agent, {name: servers[name] for name in silent}, now)
        self._lost = {name: since for name, since in self._lost.items() if name in servers}
        if self._lost and now >= self._return_at:
            self._return_at = now + RETURN_INTERVAL
            await self._welcome({name: servers[name] for name in self._lost}, found)
        replaceable = [
            name
            for name in silent.keys() - self._lost
            if _has_substitute(name, found, {*silent, *self._lost})
        ]
        node = agent.driver.node
        missed = {
            name: servers[name]
            for name in replaceable
            if now >= self._doubts[name].server.due
            and _is_missed(node, servers[name].member, silent[name], now)
        }
        lifeless = await _find_lifeless(missed, found)
        for name in missed:
            if name in lifeless:
                self._give_up(name, found[name].sessions, silent[name], now)
            else:
                self._doubts[name].server.asked(now)
        self._avoid_lost(found)
        await self._free({name: servers[name] for name in self._lost}, now)

    def _ask_gossip(self, agent: Agent, silent: Mapping[ServerName, Server], now: float) -> None:
        """Let the members of `silent` servers be probed at once."""
        self._doubts = {name: doubt for name, doubt in self._doubts.items() if name in silent}
        for name, server in silent.items():
            pace = self._doubts.setdefault(name, _Doubt()).gossip
            if now >= pace.due and agent.check_member(server.member):
                pace.asked(now)

    def _give_up(self, name: ServerName, requests: int, since: float, now: float) -> None:
        self._lost[name] = since
        self._return_at = now + RETURN_INTERVAL
        extra = {"event": "lb.silent", "server": str(name), "requests": requests, "for": Seconds(now - since)}
        log.warning("server and agent are silent: others get the requests", extra=extra)

    async def _welcome(self, lost: Mapping[ServerName, Server], found: Statistics) -> None:
        """Use the servers again that live."""
        for name in lost.keys() - await _find_lifeless(lost, found):
            del self._lost[name]
            log.warning("silent server answers again", extra={"event": "lb.silent", "server": str(name)})

    def _avoid_lost(self, found: Statistics) -> None:
        """Drain lost servers whose checks pass; one that is DOWN gets no requests, and returns by itself."""
        servers = self._balancer.servers
        lost = [name for name in self._lost if name in found and not found[name].is_down]
        self._avoid(frozenset(servers[name].key for name in lost if name in servers))

    async def _free(self, lost: Mapping[ServerName, Server], now: float) -> None:
        """Take the requests away from `lost` servers, as soon as HAProxy would not send them there again."""
        if not lost:
            return
        found = await self._haproxy.runtime.statistics()
        while any(name in found and found[name].is_up for name in lost):
            if trio.current_time() >= now + DRAIN_PATIENCE:
                return  # the log says why they are not drained
            await trio.sleep(POLL_INTERVAL)
            found = await self._haproxy.runtime.statistics()
        waiting = {name: lost[name] for name in lost if name in found and found[name].sessions}
        places = [(server.host, server.port) for server in waiting.values()]
        if not self.obstacle:
            with suppress(ForbiddenError):
                await _end_in_portions(partial(trio.to_thread.run_sync, find_connections, places), _close)
                return
        runtime = self._haproxy.runtime
        if not await runtime.repeats_cut_requests():
            # What waits on a host that vanished is saved when the kernel gives up.
            waiting = {name: waiting[name] for name in waiting if now >= self._lost[name] + TCP_GIVES_UP}
        await _end_in_portions(partial(runtime.sessions, waiting), runtime.cut)
        await self._haproxy.cut_in_old_workers(waiting)


async def find_obstacle(haproxy: HAProxy) -> str:
    """Return why connections of the running HAProxy cannot be closed from here, "" if they can.

    A missing right does not matter where a command has the same effect.

    Raises:
        HAProxyError: the worker does not answer.
    """
    if not await trio.to_thread.run_sync(has_our_network, haproxy.master.path):
        return "haproxy is in another network namespace (run gossip-lb in the same one)"
    if may_close() or await haproxy.runtime.repeats_cut_requests():
        return ""
    return "gossip-lb may not close connections (give it CAP_NET_ADMIN)"


async def _close(connections: list[TcpConnection]) -> None:
    await trio.to_thread.run_sync(close_connections, connections)


async def _end_in_portions(
    find: Callable[[], Awaitable[list[Each]]], end: Callable[[list[Each]], Awaitable[None]]
) -> None:
    """End all that `find` returns, by and by: other servers get it all, beside their own requests."""
    size = 0
    for _ in range(PORTIONS + 1):
        left = await find()
        size = size or max(MIN_PORTION, ceil(len(left) / PORTIONS))
        if left:
            await end(left[:size])
        if len(left) <= size:
            return
        await trio.sleep(PORTION_INTERVAL)


def _is_missed(node: SerfNode, member: str, since: float, now: float) -> bool:
    """Tell whether gossip misses `member`, and hears others since its server is silent."""
    known = node.member(member)
    is_missed = node.is_suspect(member) or (known is not None and known.status is MemberStatus.FAILED)
    earliest = max(since + LOOK_INTERVAL, now - HEARD_WITHIN * node.config.swim.probe_interval)
    return is_missed and node.last_heard > earliest


async def _find_lifeless(servers: Mapping[ServerName, Server], found: Statistics) -> frozenset[ServerName]:
    """Return those of `servers` that do not react at all, by a check of HAProxy or to a question of ours."""
    certain = {name for name in servers if name in found and found[name].is_unreachable}
    places = {name: (server.host, server.port) for name, server in servers.items() if name not in certain}
    lifeless = await find_lifeless(places.values())
    return frozenset(certain | {name for name, place in places.items() if place in lifeless})


def _has_substitute(name: ServerName, found: Statistics, silent: Iterable[ServerName]) -> bool:
    """Tell whether another server of the same backend could answer."""
    others = {other for other in found if other.backend == name.backend} - {name, *silent}
    return any(found[other].is_up for other in others)
