"""Performs the I/O for the node's joins: resolves the seeds, and does a push/pull with each address.

`gossip.serf.join` decides which seeds to try, how often to try them, and what counts as success. A join
attempt waits for the result of every effect that it emits, so this module must report each result exactly
once, even if an exception occurs.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Protocol

import trio

from gossip.agent.node.resolve import resolve_all
from gossip.agent.node.transport import dial_error
from gossip.errors import RemoteProtocolError
from gossip.serf.effects import ContactSeed, JoinEffect, JoinEnded, ResolveSeeds
from gossip.serf.node import SerfNode
from gossip.wire.address import Address
from gossip.wire.messages import PushPull

Apply = Callable[[Callable[[SerfNode, float], object]], object]


class Exchange(Protocol):
    """A function that does a push/pull with `to`.

    It raises OSError, RemoteProtocolError or trio.TooSlowError.
    """

    def __call__(self, to: Address, *, replay: bool) -> Awaitable[PushPull]:
        """Merge the peer's state and return it."""


class Joins:
    """Carries out one node's join effects, and lets callers wait for the result of an attempt."""

    def __init__(self, name: str, default_port: int, exchange: Exchange, apply: Apply) -> None:
        self._name = name
        self._default_port = default_port
        self._exchange = exchange
        self._apply = apply
        self._events: dict[int, trio.Event] = {}  # one event for each attempt that a caller awaits
        self._ended: dict[int, JoinEnded] = {}

    def expect(self, attempt: int) -> None:
        """Register interest in `attempt`, so that its result is kept until `outcome` returns it."""
        self._events[attempt] = trio.Event()

    async def outcome(self, attempt: int) -> JoinEnded:
        """Wait for `attempt` to end, and return its result. Call `expect` first."""
        try:
            await self._events[attempt].wait()
            return self._ended[attempt]
        finally:
            self._events.pop(attempt, None)
            self._ended.pop(attempt, None)

    def carry_out(self, effect: JoinEffect, start: Callable[[Callable[[], Awaitable[None]]], None]) -> None:
        """Carry out `effect`. `start` is a function that runs a task in the background."""
        if isinstance(effect, ResolveSeeds):
            start(partial(self._resolve, effect))
        elif isinstance(effect, ContactSeed):
            start(partial(self._contact, effect))
        elif effect.attempt in self._events:
            self._ended[effect.attempt] = effect
            self._events[effect.attempt].set()

    async def _resolve(self, effect: ResolveSeeds) -> None:
        """Resolve the seeds and report the result to the node. A seed without any address is an error."""
        resolved, errors = await resolve_all(effect.seeds, self._default_port)
        self._apply(lambda node, now: node.seeds_resolved(effect.attempt, resolved, errors, now))

    async def _contact(self, effect: ContactSeed) -> None:
        """Do a push/pull with one address and report the result to the node."""
        error, met_others = "", False
        try:
            remote = await self._exchange(effect.to, replay=effect.replay)
            met_others = any(row.name != self._name for row in remote.nodes)
        except (OSError, RemoteProtocolError, trio.TooSlowError) as reason:
            error = f"Failed to join {effect.to.host}: {dial_error(reason, effect.to)}"
        except Exception as bug:
            error = f"Failed to join {effect.to.host}: {bug!r}"
            raise
        finally:
            self._apply(
                lambda node, now: node.contact_ended(
                    effect.attempt, effect.to, error, met_others=met_others, now=now
                )
            )
