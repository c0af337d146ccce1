"""Closes the connections to hung servers, so that HAProxy retries their requests on other servers.

Connections are closed in batches: through the kernel if possible (`lb.haproxy.failover.sock_destroy`), and
with ``shutdown session`` otherwise. `lb.policy.traffic.hung` decides which servers are hung.
"""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from math import ceil
from typing import TypeVar

import trio

from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.master import POLL_INTERVAL
from lb.haproxy.failover.sock_destroy import (
    ForbiddenError,
    TcpConnection,
    can_close_connections,
    close_connections,
    find_connections,
)
from lb.haproxy.process.inspection import shares_network_namespace
from lb.policy.plan import Server

DRAIN_TIMEOUT = 1.0
"""Seconds to wait for a drain to take effect in HAProxy. It normally takes a few milliseconds."""
KERNEL_TCP_TIMEOUT = 2.5
"""Seconds after which the kernel has closed the connections with a request to a vanished host."""
BATCHES, MIN_BATCH_SIZE, BATCH_INTERVAL = 5, 10, 0.02
"""Connections are closed in `BATCHES` batches of at least `MIN_BATCH_SIZE`, `BATCH_INTERVAL` seconds apart.

A small server can queue only five or ten new connections. Retrying all requests at once could overflow that
queue, and three failed connections in a row would mark the server DOWN.
"""

Item = TypeVar("Item")


async def abort_requests(haproxy: HAProxy, stalled_at: Mapping[Server, float], *, use_kernel: bool) -> None:
    """Abort the requests on these servers, once they are drained, so that no retry goes back to them.

    Raises:
        HAProxyError: the worker does not respond.
    """
    hung, now = {server.full_name: server for server in stalled_at}, trio.current_time()
    backends = {name.backend for name in hung}
    stats = (await haproxy.observer.view(backends=backends)).servers
    while any(name in stats and stats[name].is_usable for name in hung):
        if trio.current_time() >= now + DRAIN_TIMEOUT:
            return  # the reason why the drain has not taken effect is logged elsewhere
        await trio.sleep(POLL_INTERVAL)
        stats = (await haproxy.observer.view(backends=backends)).servers
    waiting = {name: hung[name] for name in hung if name in stats and stats[name].requests}
    endpoints = [(server.host, server.port) for server in waiting.values()]
    if use_kernel:
        with suppress(ForbiddenError):
            await _end_in_batches(partial(trio.to_thread.run_sync, find_connections, endpoints), _close)
            return
    runtime = haproxy.runtime
    if not await runtime.retries_after_shutdown():
        # This version fails a request on `shutdown session`. Wait for the kernel to time out the
        # connections to a vanished host first, because HAProxy retries those requests.
        waiting = {
            name: waiting[name] for name in waiting if now >= stalled_at[hung[name]] + KERNEL_TCP_TIMEOUT
        }
    await _end_in_batches(partial(runtime.sessions, waiting), runtime.shutdown_sessions)
    await haproxy.shutdown_old_worker_sessions(waiting)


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
