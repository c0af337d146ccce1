"""What the answers to members' queries have in common: each waits here until it is certain."""

from __future__ import annotations

from abc import ABC, abstractmethod
from contextlib import suppress
from typing import TYPE_CHECKING, Generic, TypeVar

import trio

from gossip.errors import LocalProtocolError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from gossip.agent.agent import Agent
    from gossip.serf.queries import IncomingQuery
    from lb.controller import Controller
    from lb.haproxy.api.client import HAProxy

Waiting = TypeVar("Waiting")


class Report(ABC, Generic[Waiting]):
    """Answers for one HAProxy beside `agent`, with the servers that `controller` has decided on."""

    def __init__(
        self, agent: Agent, controller: Controller, haproxy: HAProxy, obstacle: Callable[[], str]
    ) -> None:
        self._agent = agent
        self._controller = controller
        self._haproxy = haproxy
        self._obstacle = obstacle  # why nothing changes, "" if that is not so
        self._waiting: dict[tuple[str, bytes], Waiting] = {}  # by the asker's name and payload
        self._wake = trio.Event()

    async def run(self) -> None:
        """Answer until cancelled."""
        self._agent.queries.respondents.append(self._hear)
        try:
            while True:
                while self._waiting:
                    await self._round()
                self._wake = trio.Event()
                await self._wake.wait()
        finally:
            self._agent.queries.respondents.remove(self._hear)
            self._waiting.clear()

    @abstractmethod
    def _hear(self, query: IncomingQuery) -> None:
        """Let a query of ours wait; it wakes `run`."""

    @abstractmethod
    async def _round(self) -> None:
        """Look once, answer whom there is an answer for, and pause."""

    def _respond(self, queries: Iterable[IncomingQuery], answer: bytes) -> None:
        for query in queries:
            with suppress(LocalProtocolError):  # too late for this one
                self._agent.queries.respond(query, answer)
