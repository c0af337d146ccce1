"""The server for Serf's IPC protocol (docs/protocol 6.1-6.4).

The server accepts clients, limits their number and slows down token guessing. `gossip.agent.ipc.connection`
handles the requests of each client. A slow, dead or misbehaving client affects only its own connection.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

import trio

from gossip.agent.agent import Agent
from gossip.agent.process_tuning import release_memory
from gossip.errors import RemoteProtocolError, os_reason
from gossip.serving.connection_limits import ConnectionLimits, ConnectionSlot
from gossip.serving.listener import RpcListener, serve_clients
from gossip.serving.log.exceptions import unwrap_group
from gossip.serving.log.rate_limit import LogRateLimiter

if TYPE_CHECKING:
    from gossip.agent.ipc.connection import IpcConnection
    from gossip.agent.ipc.subscriptions import EventFeed

MAX_CONNECTIONS = 128
"""Maximum number of clients. A new client evicts the longest-idle one, unauthenticated clients first."""
MAX_UNREAD_BYTES = 32 * 1024 * 1024
"""Maximum total size of the responses that clients have not read. A full member list takes 4 MB."""
WRONG_TOKEN_PAUSE = 0.5
"""Seconds to wait before rejecting a wrong token. The delays of all clients run one after another."""

log = logging.getLogger("gossip.agent")


class IpcServer:
    """Serves all clients of one agent."""

    def __init__(self, agent: Agent, listener: RpcListener) -> None:
        self._feed: EventFeed | None = None  # None until the first client connects
        self._nursery: trio.Nursery | None = None
        self._limits = ConnectionLimits(
            MAX_CONNECTIONS,
            MAX_CONNECTIONS,
            most_bytes=MAX_UNREAD_BYTES,
            most_bytes_per_source=MAX_UNREAD_BYTES,
        )
        self._agent = agent
        self._listener = listener
        self._log_limiter = LogRateLimiter()
        self._rejection_lock = trio.Lock()  # serializes the delays for wrong tokens

    async def run(self) -> None:
        """Accept clients until cancelled, then close the listener."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            try:
                await serve_clients(self._listener, self._limits, self._serve, self._log_error)
            finally:
                if self._feed is not None:
                    self._feed.close()

    async def _serve(self, stream: trio.SocketStream, slot: ConnectionSlot) -> None:
        try:
            connection = self._connection(stream, slot)
        except OSError as error:  # no free file descriptor for the lazy imports; the next client retries
            self._log_error(f"cannot serve a client: {os_reason(error)}")
            return
        try:
            async with stream:
                await connection.run()
        except* RemoteProtocolError as group:
            self._log_error(str(unwrap_group(group)))
        except* trio.TooSlowError:
            self._log_error("a client does not read its answers")

    def _connection(self, stream: trio.SocketStream, slot: ConnectionSlot) -> IpcConnection:
        from gossip.agent.ipc.connection import IpcConnection  # many agents never get a client
        from gossip.agent.ipc.subscriptions import EventFeed

        if self._feed is None:
            assert self._nursery is not None  # clients connect only while `run` is active
            self._feed = EventFeed(self._agent, self._nursery)
            release_memory()
        return IpcConnection(self._agent, stream, slot, self._limits, self._feed, self._delay_refusal)

    async def _delay_refusal(self) -> None:
        """Wait before rejecting a wrong token. The lock keeps parallel connections from guessing faster."""
        self._log_error("a client gave a wrong token")
        async with self._rejection_lock:
            await trio.sleep(WRONG_TOKEN_PAUSE)

    def _log_error(self, reason: str) -> None:
        """Log a client error, at most once a minute for each reason."""
        if (withheld := self._log_limiter.admit(reason, trio.current_time())) is not None:
            log.error("ipc request failed", extra={"reason": reason, "withheld": withheld})
