"""Performs the I/O for the node's joins: resolves the seeds, and does a push/pull with each address.

`gossip.serf.join` decides which seeds to try, how often to try them, and what counts as success. A join
attempt waits for the result of every effect that it emits, so this module must report each result exactly
once, even if an exception occurs.

In two cases, this module contacts addresses without being asked by the node: while an attempt waits for the
slow lookup of another seed, and in the periodic checks that `gossip.agent.node.seed_table` describes.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from random import Random
from typing import Protocol

import trio

from gossip.agent.node.resolve import Lookup, resolve_seed
from gossip.agent.node.seed_table import Outcome, SeedTable, next_wait
from gossip.agent.node.transport import dial_error
from gossip.errors import RemoteProtocolError
from gossip.serf.effects import ContactSeed, JoinEffect, JoinEnded, ResolveSeeds
from gossip.serf.members import MemberStatus
from gossip.serf.node import SerfNode
from gossip.wire.address import Address
from gossip.wire.messages import PushPull

SLOW_LOOKUP = 0.25
"""Seconds after which the seeds that have been resolved no longer wait for the others."""
MAX_CONTACTS = 128
"""Number of open contacts with seeds at which this module starts no more of its own."""
CONTACT_ERRORS = (OSError, RemoteProtocolError, trio.TooSlowError)

Apply = Callable[[Callable[[SerfNode, float], object]], object]
Start = Callable[[Callable[[], Awaitable[None]]], None]
"""A function that runs a task in the background."""


class Exchange(Protocol):
    """A function that does a push/pull with `to`.

    It raises OSError, RemoteProtocolError or trio.TooSlowError.
    """

    def __call__(self, to: Address, *, replay: bool) -> Awaitable[PushPull]:
        """Merge the peer's state and return it."""


class _Command:
    """A join attempt whose result a caller awaits."""

    def __init__(self, *, replay: bool) -> None:
        self.replay = replay
        self.has_ended = trio.Event()
        self.result: JoinEnded | None = None


class Joins:
    """The owner of one node's seeds: it makes all lookups of seeds, and all contacts with them."""

    def __init__(
        self, node: SerfNode, default_port: int, exchange: Exchange, apply: Apply, start: Start
    ) -> None:
        self.table = SeedTable()
        self.replays_when_alone = False  # whether an automatic join delivers earlier user events
        self._node = node
        self._rng = Random()
        self._default_port = default_port
        self._exchange = exchange
        self._apply = apply
        self._start = start
        self._commands: dict[int, _Command] = {}  # by attempt
        self._checking: set[str] = set()  # the seeds whose periodic lookup has not returned
        self._contacting: list[Address] = []

    async def join(self, seeds: Sequence[str], *, replay: bool) -> JoinEnded:
        """Make one attempt to join through `seeds`, and return its result.

        Raises:
            LocalProtocolError: too many joins are in progress.
        """
        command = _Command(replay=replay)

        def begin(node: SerfNode, _now: float) -> None:
            self._commands[node.join(tuple(seeds), replay=replay)] = command

        self._apply(begin)
        await command.has_ended.wait()
        assert command.result is not None
        if command.result.contacted:
            self.watch(seeds)
        return command.result

    def watch(self, seeds: Sequence[str]) -> None:
        """Check `seeds` periodically from now on."""
        if seeds and not self.table.seeds:
            self._start(self._check_periodically)
        self.table.remember(seeds)

    def carry_out(self, effect: JoinEffect) -> None:
        """Carry out `effect`. `gossip.serf.join` limits how many of these run at once."""
        if isinstance(effect, ResolveSeeds):
            self._start(partial(self._resolve, effect))
        elif isinstance(effect, ContactSeed):
            self._start(partial(self._contact_for_attempt, effect))
        elif command := self._commands.pop(effect.attempt, None):
            command.result = effect
            command.has_ended.set()

    async def look_up(self, seed: str) -> Lookup:
        """Resolve `seed`, and note the result in `table`."""
        lookup = await resolve_seed(seed, self._default_port)
        self.table.resolved(seed, lookup.addresses)
        return lookup

    async def _resolve(self, effect: ResolveSeeds) -> None:
        """Resolve the seeds and report the result to the node. A seed without any address is an error."""
        seeds = dict.fromkeys(effect.seeds)
        lookups: dict[str, Lookup] = {}
        slow_at = trio.current_time() + SLOW_LOOKUP

        async def resolve_one(seed: str) -> None:
            lookups[seed] = await self.look_up(seed)
            if len(lookups) == len(seeds):
                nursery.cancel_scope.cancel()
            await trio.sleep_until(slow_at)
            self._contact_unknown(lookups[seed].addresses, self._commands.get(effect.attempt))

        async with trio.open_nursery() as nursery:
            for seed in seeds:
                nursery.start_soon(resolve_one, seed)
        resolved = {seed: lookups[seed].addresses for seed in seeds if not lookups[seed].error}
        errors = [lookups[seed].error for seed in seeds if lookups[seed].error]
        self._apply(lambda node, now: node.seeds_resolved(effect.attempt, resolved, errors, now))

    async def _contact_for_attempt(self, effect: ContactSeed) -> None:
        """Do a push/pull with one address and report the result to the node."""
        error, met_others = "", False
        self._contacting.append(effect.to)
        try:
            met_others = await self._contact(effect.to, replay=effect.replay)
        except CONTACT_ERRORS as reason:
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

    async def _check_periodically(self) -> None:
        while True:
            wait = next_wait(self._node.count_alive(), self._rng.random)
            await trio.sleep(wait.seconds)
            if wait.ends_in_check:
                is_alone = self._node.count_alive() == 1
                for seed in set(self.table.to_check(is_alone=is_alone)) - self._checking:
                    self._start(partial(self._check, seed))

    async def _check(self, seed: str) -> None:
        self._checking.add(seed)
        try:
            self._contact_unknown((await self.look_up(seed)).addresses)
        finally:
            self._checking.remove(seed)

    def _contact_unknown(self, found: Sequence[Address], command: _Command | None = None) -> None:
        """Start push/pulls with some of the addresses in `found` that no live member has."""
        members = self._node.members()
        if members[0].status is not MemberStatus.ALIVE:
            return
        alive = [member.address for member in members if member.status is MemberStatus.ALIVE]
        was_member = len(members) > 1  # it may have missed events while it was disconnected
        replay = command.replay if command else was_member or self.replays_when_alone
        shuffled = self._rng.sample(found, len(found))  # so that members try different addresses
        for to in self.table.to_contact(shuffled, {*alive, *self._contacting}, trio.current_time()):
            if len(self._contacting) < MAX_CONTACTS:
                self._contacting.append(to)
                self._start(partial(self._contact_unasked, to, replay=replay))

    async def _contact_unasked(self, to: Address, *, replay: bool) -> None:
        was_alone = self._node.count_alive() == 1
        with suppress(*CONTACT_ERRORS):
            if await self._contact(to, replay=replay) and was_alone:
                self._apply(lambda node, now: node.announce_join(now))

    async def _contact(self, to: Address, *, replay: bool) -> bool:
        """Do a push/pull with `to`, which is in `_contacting`. Return whether it knew another member."""
        try:
            remote = await self._exchange(to, replay=replay)
        except CONTACT_ERRORS as error:
            self.table.contacted(to, failure_outcome(error), trio.current_time())
            raise
        finally:
            self._contacting.remove(to)
        self.table.contacted(to, Outcome.JOINED, trio.current_time())
        return any(row.name != self._node.name for row in remote.nodes)


def failure_outcome(error: Exception) -> Outcome:
    """Return what one of the `CONTACT_ERRORS` says about the network."""
    return Outcome.REJECTED if isinstance(error, ConnectionError | RemoteProtocolError) else Outcome.SILENT
