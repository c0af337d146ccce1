"""The server side of Serf's IPC: listener, places, and a limit on guessed tokens (docs/protocol 6.1-6.4).

`gossip.agent.ipc.connection` carries out the requests of one client. A slow, dead or misbehaving client harms
only its own connection.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

import trio

from gossip.agent.agent import Agent
from gossip.agent.ipc.listener import RpcListener, serve_clients
from gossip.agent.log.exceptions import sole
from gossip.agent.log.rate_limit import Complaints
from gossip.agent.node.connection_limits import ConnectionLimits, ConnectionSlot
from gossip.agent.process_tuning import tidy_up
from gossip.errors import RemoteProtocolError, os_reason

if TYPE_CHECKING:
    from gossip.agent.ipc.connection import IpcConnection
    from gossip.agent.ipc.subscriptions import EventFeed

MAX_CONNECTIONS = 128
"""Clients at once. Another one takes the place of the longest-waiting one, strangers first."""
MAX_UNREAD_BYTES = 32 * 1024 * 1024
"""Unread answers of all clients together; the members of a full table take 4 MB."""
WRONG_TOKEN_PAUSE = 0.5
"""Seconds before a wrong token is refused; one at a time, for all clients together."""

log = logging.getLogger("gossip.agent")


class IpcServer:
    """Serves all clients of one agent."""

    def __init__(self, agent: Agent, listener: RpcListener) -> None:
        self._feed: EventFeed | None = None  # until the first client
        self._nursery: trio.Nursery | None = None
        self._limits = ConnectionLimits(
            MAX_CONNECTIONS,
            MAX_CONNECTIONS,
            most_bytes=MAX_UNREAD_BYTES,
            most_bytes_per_source=MAX_UNREAD_BYTES,
        )
        self._agent = agent
        self._listener = listener
        self._complaints = Complaints()
        self._refusing = trio.Lock()  # one pause for a wrong token at a time

    async def run(self) -> None:
        """Accept clients until cancelled, then close the listener."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            try:
                await serve_clients(self._listener, self._limits, self._serve, self._complain)
            finally:
                if self._feed is not None:
                    self._feed.close()

    async def _serve(self, stream: trio.SocketStream, place: ConnectionSlot) -> None:
        try:
            connection = self._connection(stream, place)
        except OSError as error:  # no descriptor to read the modules; the next client tries again
            self._complain(f"cannot serve a client: {os_reason(error)}")
            return
        try:
            async with stream:
                await connection.run()
        except* RemoteProtocolError as group:
            self._complain(str(sole(group)))
        except* trio.TooSlowError:
            self._complain("a client does not read its answers")

    def _connection(self, stream: trio.SocketStream, place: ConnectionSlot) -> IpcConnection:
        from gossip.agent.ipc.connection import IpcConnection  # many agents never get a client
        from gossip.agent.ipc.subscriptions import EventFeed

        if self._feed is None:
            assert self._nursery is not None  # clients come while `run` is running
            self._feed = EventFeed(self._agent, self._nursery)
            tidy_up()
        return IpcConnection(self._agent, stream, place, self._limits, self._feed, self._delay_refusal)

    async def _delay_refusal(self) -> None:
        """Wait before a wrong token is refused: guessing over many connections is no faster than over one."""
        self._complain("a client gave a wrong token")
        async with self._refusing:
            await trio.sleep(WRONG_TOKEN_PAUSE)

    def _complain(self, reason: str) -> None:
        """Log a client's fault, each reason at most once a minute."""
        if (held := self._complaints.admit(reason, trio.current_time())) is not None:
            log.error("ipc request failed", extra={"reason": reason, "withheld": held})
