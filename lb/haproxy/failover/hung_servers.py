"""Detects hung hosts, and makes HAProxy retry their requests on other servers.

A host that is frozen or cut off from the network does not refuse or reset connections, so HAProxy would wait
until ``timeout server`` expires. No single signal justifies aborting these requests: a server can be merely
slow, and an agent can crash while its server stays healthy. A server is declared hung only when three
independent signals agree:

1. HAProxy's statistics show that the server is *stalled*: it has requests in flight and sends no responses,
   or it is DOWN (`lb.haproxy.failover.stall_detector`).
2. Gossip, which is told to probe the server's member immediately, reports the member as suspect or failed.
3. The server does not respond to a direct probe (`lb.probes`), or HAProxy's own health
   check has timed out.

Two safeguards apply. If the local agent has not heard from any member recently, this host may be the one that
is cut off, so no server is declared hung. A server is also not declared hung if its backend has no other
working server. In that case it even stays in rotation if its health checks time out
(`lb.haproxy.failover.busy_servers`). A server in TCP mode is never declared hung, because its sessions cannot
be retried and may outlast the fault. For the same reason, a hung server keeps its requests if the operator
has turned the backend's retries off.

A hung server is drained first, so that retries cannot go back to it. Its connections are then closed in
batches, and HAProxy retries the requests. Connections are closed through the kernel if possible
(`lb.haproxy.failover.sock_destroy`), and with ``shutdown session`` otherwise. The server is probed every
`RECOVERY_PROBE_INTERVAL` seconds, and returns to rotation when it responds.
"""

import logging
from collections.abc import Awaitable, Callable, Container, Mapping, Sequence
from contextlib import suppress
from functools import cache, partial
from math import ceil
from typing import TypeVar

import trio

from gossip.agent.agent import Agent
from gossip.backoff import Backoff
from gossip.serf.effects import Effect, MemberFailed, MemberSuspected
from gossip.serf.members import MemberStatus
from gossip.serf.node import SerfNode
from gossip.settings.duration import Seconds
from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.api.master import POLL_INTERVAL
from lb.haproxy.api.observer import IDLE_INTERVAL
from lb.haproxy.balancer import HAProxyBalancer
from lb.haproxy.failover.busy_servers import BusyServers, backends_with_own_fallback, is_http, is_substitute
from lb.haproxy.failover.sock_destroy import (
    ForbiddenError,
    TcpConnection,
    can_close_connections,
    close_connections,
    find_connections,
)
from lb.haproxy.failover.stall_detector import StallDetector
from lb.haproxy.process.inspection import shares_network_namespace
from lb.haproxy.render.resilience_defaults import forbids_failover
from lb.offload import offload
from lb.policy.plan import Server, ServerKey
from lb.policy.view import ServerName, Servers, ServerView
from lb.probes import find_unresponsive

log = logging.getLogger("lb")

STATS_INTERVAL = 0.2
"""Seconds between two samples of HAProxy's statistics while there are requests, or a host may be hung."""
PROBE_BACKOFF = Backoff(1.0, 60.0)
"""The delays between repeated probes of a server that stays stalled but is not hung.

A healthy server that has only WebSocket connections looks stalled indefinitely.
"""
RECOVERY_PROBE_INTERVAL = 1.0
"""Seconds between two probes that check whether a hung server has recovered."""
DRAIN_TIMEOUT = 1.0
"""Seconds to wait for a drain to take effect in HAProxy. It normally takes a few milliseconds."""
KERNEL_TCP_TIMEOUT = 2.5
"""Seconds after which the kernel has closed the connections with a request to a vanished host."""
BUSY_LOG_INTERVAL = 60.0
"""Minimum seconds between two warnings that the servers of one backend are busy."""
ISOLATION_PROBE_INTERVALS = 1.5
"""The local agent may be cut off if it has heard from no member for this many probe intervals."""

BATCHES, MIN_BATCH_SIZE, BATCH_INTERVAL = 5, 10, 0.02
"""Connections are closed in `BATCHES` batches of at least `MIN_BATCH_SIZE`, `BATCH_INTERVAL` seconds apart.

A small server can queue only five or ten new connections. Retrying all requests at once could overflow that
queue, and three failed connections in a row would mark the server DOWN.
"""

Item = TypeVar("Item")


class _ProbeSchedule:
    """Schedules a repeated probe with exponential backoff, because its result is unlikely to change."""

    __slots__ = ("_attempts", "due")

    def __init__(self) -> None:
        self.due = 0.0
        self._attempts = 0

    def record_attempt(self, now: float) -> None:
        self._attempts += 1
        self.due = now + PROBE_BACKOFF.delay(self._attempts)


class _StallProbes:
    """The schedules of the two probes for a stalled server: the gossip probe and the direct probe."""

    __slots__ = ("gossip", "server")

    def __init__(self) -> None:
        self.gossip = _ProbeSchedule()
        self.server = _ProbeSchedule()


class HungServerFailover:
    """Fails over the requests of hung servers for as long as `run` is running."""

    __slots__ = (
        "_avoid",
        "_balancer",
        "_busy",
        "_busy_logged_at",
        "_haproxy",
        "_hung",
        "_next_recovery_probe",
        "_probes",
        "_stall_detector",
        "_waiting",
        "obstacle",
    )

    def __init__(
        self, balancer: HAProxyBalancer, haproxy: HAProxy, avoid: Callable[[frozenset[ServerKey]], None]
    ) -> None:
        """Monitor the servers of `balancer` in `haproxy`.

        `avoid` is called with the hung servers that must be drained because their health checks still pass.
        """
        self._balancer = balancer
        self._avoid = avoid
        self._haproxy = haproxy
        self._stall_detector = StallDetector()
        self._probes: dict[ServerName, _StallProbes] = {}
        self._hung: dict[ServerName, float] = {}  # each hung server, with the start time of its stall
        self._next_recovery_probe = 0.0  # when to probe the hung servers next
        self._waiting = trio.CancelScope()  # the wait for the next sample
        self._busy = BusyServers()
        self._busy_logged_at: dict[str, float] = {}  # by backend
        self.obstacle: str | None = None  # see `why_failover_is_limited`; None until HAProxy has responded

    async def run(self, agent: Agent) -> None:
        """Sample HAProxy's statistics and handle hung servers until cancelled."""
        agent.driver.observers.append(self._observe)
        try:
            stats: Servers = {}
            while True:
                with trio.CancelScope() as self._waiting:
                    view = await self._haproxy.observer.next_view(self._interval(agent.driver.node, stats))
                if self._waiting.cancelled_caught:
                    continue
                if view.identity is None or view.servers is stats:
                    continue  # `lb.haproxy.process.outage_monitor` reports a failed poll
                stats = view.servers
                with suppress(HAProxyError):
                    if self.obstacle is None:
                        await self._check_prerequisites()
                    await self._keep_busy_servers(agent.driver.node, stats)
                    await self._process_sample(agent, stats)
        finally:
            agent.driver.observers.remove(self._observe)

    def _observe(self, effects: Sequence[Effect], _now: float) -> None:
        """Choose the interval again if an idle balancer learns that a host may be hung."""
        if self._stall_detector.is_idle and any(
            isinstance(e, MemberSuspected | MemberFailed) for e in effects
        ):
            self._waiting.cancel()

    def _interval(self, node: SerfNode, stats: Servers) -> float:
        """Return the seconds until the next poll. The first request to a hung host must be noticed soon."""
        if self._stall_detector.is_idle and not self._hung and not self._has_suspect_in_rotation(node, stats):
            return IDLE_INTERVAL
        return STATS_INTERVAL

    def _has_suspect_in_rotation(self, node: SerfNode, stats: Servers) -> bool:
        """Return whether HAProxy would send a request to a server whose member is suspect or failed."""
        suspects = {member.name for member in node.members() if _is_suspect_or_failed(node, member.name)}
        return bool(suspects) and any(
            server.member in suspects and name in stats and stats[name].is_usable
            for name, server in self._balancer.servers.items()
        )

    async def _check_prerequisites(self) -> None:
        self.obstacle = await why_failover_is_limited(self._haproxy)
        if self.obstacle:
            log.warning("requests at a frozen host may fail", extra={"reason": self.obstacle})

    async def _keep_busy_servers(self, node: SerfNode, stats: Servers) -> None:
        """Keep a backend's last servers in rotation if their checks only time out, and their members live."""
        slow = await offload(len(stats), self._busy.to_keep_up, stats)
        if slow and (config := self._balancer.config):
            exempt = await offload(len(stats) + len(config.other_lines), backends_with_own_fallback, config)
            slow = [name for name in slow if name.backend not in exempt]
        planned, now = self._balancer.servers, trio.current_time()
        names = [name for name in slow if name in planned]
        kept = await self._balancer.mark_up([n for n in names if not _has_failed(node, planned[n].member)])
        self._busy_logged_at = {
            b: at for b, at in self._busy_logged_at.items() if now < at + BUSY_LOG_INTERVAL
        }
        for backend in sorted({name.backend for name in kept} - self._busy_logged_at.keys()):
            self._busy_logged_at[backend] = now
            extra = {"event": "lb.busy", "backend": backend}
            log.warning("health checks time out: keeping the last servers in rotation", extra=extra)

    async def _process_sample(self, agent: Agent, stats: Servers) -> None:
        """Process one sample: update the set of hung servers, drain them and abort their requests."""
        now = trio.current_time()
        stalled = await offload(len(stats), self._stall_detector.update, stats, now)
        if not (stalled or self._hung):
            self._probes = {}
            self._avoid(frozenset())
            return
        servers = self._balancer.servers
        stalled = {name: since for name, since in stalled.items() if name in servers}
        self._probe_members(agent, {name: servers[name] for name in stalled}, now)
        await trio.lowlevel.checkpoint()
        self._hung = {name: since for name, since in self._hung.items() if name in servers}
        if self._hung and now >= self._next_recovery_probe:
            self._next_recovery_probe = now + RECOVERY_PROBE_INTERVAL
            await self._release_recovered({name: servers[name] for name in self._hung}, stats)
        replaceable = [name for name in stalled.keys() - self._hung if is_http(stats[name])]
        if replaceable:
            with_substitute = await offload(len(stats), _working_backends, stats, {*stalled, *self._hung})
            replaceable = [name for name in replaceable if name.backend in with_substitute]
        node = agent.driver.node
        suspected = {
            name: servers[name]
            for name in replaceable
            if now >= self._probes[name].server.due
            and _is_suspected(node, servers[name].member, stalled[name], now)
        }
        unresponsive = await _find_unresponsive(suspected, stats)
        for name in suspected:
            if name in unresponsive:
                self._declare_hung(name, stats[name].requests, stalled[name], now)
            else:
                self._probes[name].server.record_attempt(now)
        self._drain_hung(servers, stats)
        retryable = {name: servers[name] for name in self._hung if self._allows_failover(name.backend)}
        await self._abort_requests(retryable, now)

    def _allows_failover(self, backend: str) -> bool:
        config = self._balancer.config
        proxy = config.proxies.get(backend) if config else None
        return proxy is None or not forbids_failover(proxy)

    def _probe_members(self, agent: Agent, stalled: Mapping[ServerName, Server], now: float) -> None:
        """Have the agent probe the members of the `stalled` servers now, subject to backoff."""
        self._probes = {name: probes for name, probes in self._probes.items() if name in stalled}
        check_member = cache(agent.check_member)  # one probe serves all servers of a member
        for name, server in stalled.items():
            schedule = self._probes.setdefault(name, _StallProbes()).gossip
            if now >= schedule.due and check_member(server.member):
                schedule.record_attempt(now)

    def _declare_hung(self, name: ServerName, requests: int, since: float, now: float) -> None:
        self._hung[name] = since
        self._next_recovery_probe = now + RECOVERY_PROBE_INTERVAL
        extra = {"event": "lb.silent", "server": str(name), "requests": requests, "for": Seconds(now - since)}
        log.warning("server and agent are silent: others get the requests", extra=extra)

    async def _release_recovered(self, hung: Mapping[ServerName, Server], stats: Servers) -> None:
        """Probe the `hung` servers, and stop treating a server as hung if it responds."""
        for name in hung.keys() - await _find_unresponsive(hung, stats):
            del self._hung[name]
            log.warning("silent server answers again", extra={"event": "lb.silent", "server": str(name)})

    def _drain_hung(self, servers: Mapping[ServerName, Server], stats: Servers) -> None:
        """Drain the hung servers whose health checks still pass.

        A server that is DOWN needs no drain. It receives no requests, and its health check brings it back.
        """
        hung = [name for name in self._hung if name in stats and not stats[name].is_down]
        self._avoid(frozenset(servers[name].key for name in hung if name in servers))

    async def _abort_requests(self, hung: Mapping[ServerName, Server], now: float) -> None:
        """Abort the requests on the `hung` servers, once HAProxy would not retry on these servers."""
        if not hung:
            return
        backends = {name.backend for name in hung}
        stats = (await self._haproxy.observer.view(backends=backends)).servers
        while any(name in stats and stats[name].is_usable for name in hung):
            if trio.current_time() >= now + DRAIN_TIMEOUT:
                return  # the reason why the drain has not taken effect is logged elsewhere
            await trio.sleep(POLL_INTERVAL)
            stats = (await self._haproxy.observer.view(backends=backends)).servers
        waiting = {name: hung[name] for name in hung if name in stats and stats[name].requests}
        endpoints = [(server.host, server.port) for server in waiting.values()]
        if not self.obstacle:
            with suppress(ForbiddenError):
                await _end_in_batches(partial(trio.to_thread.run_sync, find_connections, endpoints), _close)
                return
        runtime = self._haproxy.runtime
        if not await runtime.retries_after_shutdown():
            # This version fails a request on `shutdown session`. Wait for the kernel to time out the
            # connections to a vanished host first, because HAProxy retries those requests.
            waiting = {
                name: waiting[name] for name in waiting if now >= self._hung[name] + KERNEL_TCP_TIMEOUT
            }
        await _end_in_batches(partial(runtime.sessions, waiting), runtime.shutdown_sessions)
        await self._haproxy.shutdown_old_worker_sessions(waiting)


async def why_failover_is_limited(haproxy: HAProxy) -> str:
    """Return why this process cannot close HAProxy's connections, or "" if it can.

    CAP_NET_ADMIN is not needed with an HAProxy version that retries requests after ``shutdown session``.

    Raises:
        HAProxyError: the worker does not respond.
    """
    if not await trio.to_thread.run_sync(shares_network_namespace, haproxy.master.path):
        return "haproxy is in another network namespace (run gossip-lb in the same one)"
    if can_close_connections() or await haproxy.runtime.retries_after_shutdown():
        return ""
    return "gossip-lb may not close connections (give it CAP_NET_ADMIN)"


async def _close(connections: list[TcpConnection]) -> None:
    await trio.to_thread.run_sync(close_connections, connections)


async def _end_in_batches(
    find: Callable[[], Awaitable[list[Item]]], end: Callable[[list[Item]], Awaitable[None]]
) -> None:
    """Call `end` in batches on the items that `find` returns.

    Batching spreads out the retries, which the other servers receive on top of their own traffic.
    """
    size = 0
    for _ in range(BATCHES + 1):
        remaining = await find()
        size = size or max(MIN_BATCH_SIZE, ceil(len(remaining) / BATCHES))
        if remaining:
            await end(remaining[:size])
        if len(remaining) <= size:
            return
        await trio.sleep(BATCH_INTERVAL)


def _is_suspected(node: SerfNode, member: str, since: float, now: float) -> bool:
    """Return whether `member` is suspect or failed while the local agent still hears other members.

    The agent must have heard from a member recently, and after the server stalled at `since`.
    """
    is_suspected = _is_suspect_or_failed(node, member)
    earliest = max(since + STATS_INTERVAL, now - ISOLATION_PROBE_INTERVALS * node.config.swim.probe_interval)
    return is_suspected and node.last_heard > earliest


def _is_suspect_or_failed(node: SerfNode, member: str) -> bool:
    """Return whether gossip reports `member` as suspect or failed."""
    return node.is_suspect(member) or _has_failed(node, member)


def _has_failed(node: SerfNode, member: str) -> bool:
    known = node.member(member)
    return known is not None and known.status is MemberStatus.FAILED


def _has_timed_out(server: ServerView) -> bool:
    """Return whether the server is DOWN because a check timed out, rather than being refused or failing."""
    return server.is_down and server.check.has_timed_out


async def _find_unresponsive(servers: Mapping[ServerName, Server], stats: Servers) -> frozenset[ServerName]:
    """Return the `servers` whose HAProxy health check timed out or that ignore a direct probe."""
    timed_out = {name for name in servers if name in stats and _has_timed_out(stats[name])}
    endpoints = {
        name: (server.host, server.port) for name, server in servers.items() if name not in timed_out
    }
    unresponsive = await find_unresponsive(endpoints.values())
    return frozenset(timed_out | {name for name, endpoint in endpoints.items() if endpoint in unresponsive})


def _working_backends(stats: Servers, stalled: Container[ServerName]) -> set[str]:
    """Return the backends that have a server that passes its health check and is not `stalled`."""
    return {name.backend for name, row in stats.items() if name not in stalled and is_substitute(row)}
