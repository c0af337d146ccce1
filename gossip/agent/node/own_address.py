"""The owner of the advertised address. It carries out the decisions of `gossip.agent.node.advertise`."""

import logging
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from math import inf

import trio

from gossip.agent.node.advertise import (
    IPV4_HEAD_START,
    Certainty,
    adopts_incoming,
    adopts_outgoing,
    has_better_join,
    is_routable,
    listens_on,
    second_choices,
)
from gossip.agent.node.egress_filter import EgressFilter
from gossip.agent.node.interfaces import (
    MAX_ROUTE_LOOKUPS,
    interface_addresses,
    permanent_address,
    source_towards,
)
from gossip.agent.node.join import Apply
from gossip.errors import LocalProtocolError, RemoteProtocolError
from gossip.serf.node import SerfNode
from gossip.wire.address import Address, pack_mapped_address, unpack_address
from gossip.wire.messages import PushPull

BETTER_JOIN_WAIT = 0.5
"""Maximum seconds that a first join waits for a concurrent one over a preferred network."""

log = logging.getLogger("gossip.agent")


class OwnAddress:
    """Follows an agent's first push/pulls, and makes every change to its advertised address."""

    def __init__(
        self,
        node: SerfNode,
        apply: Apply,
        destinations: EgressFilter,
        *,
        is_guessed: bool,
        bound: str = "::",
        prefers_ipv6: bool = False,
    ) -> None:
        """`bound` is the host that the sockets are bound to."""
        self._node = node
        self._apply = apply
        self._destinations = destinations
        self._bound = bound
        self._prefers_ipv6 = prefers_ipv6
        self._head_start_ends = inf
        self._initial = self.current
        self._certainty = Certainty.GUESSED if is_guessed else Certainty.DECIDED
        self._decision = trio.Event()
        self._dialing_from: list[str] = []  # the address that each outgoing push/pull would advertise

    @property
    def current(self) -> Address:
        """The address that the agent advertises."""
        return self._node.swim.table.me.address

    @property
    def is_decided(self) -> bool:
        """Whether joins can no longer change the address."""
        return self._certainty is Certainty.DECIDED

    def move(self, host: str) -> None:
        """Advertise `host`, unless the agent is leaving."""
        if host == self.current.host:
            return
        self._destinations.move(Address(host, self.current.port))
        with suppress(LocalProtocolError):
            self._apply(lambda node, now: node.move(pack_mapped_address(host), now))

    def postponed(self, seed: Sequence[Address]) -> Sequence[Address]:
        """Return those addresses of one `seed` through which the agent must not join yet."""
        if self.is_decided or self._prefers_ipv6:
            return ()
        waiting = [to for to in second_choices(seed) if source_towards(to)]
        now = trio.current_time()
        if waiting:
            self._head_start_ends = min(self._head_start_ends, now + IPV4_HEAD_START)
        return waiting if now < self._head_start_ends else ()

    @contextmanager
    def dialing(self, to: Address) -> Iterator[None]:
        """Count the block as an outgoing push/pull with `to`."""
        if self.is_decided or not (local := source_towards(to)):
            yield
            return
        local = permanent_address(local, [to])
        self._dialing_from.append(local)
        try:
            yield
        finally:
            self._dialing_from.remove(local)

    async def connected(self, to: Address, local: str) -> None:
        """Choose the address to send over a new connection from `local` to `to`."""
        if self.is_decided or not listens_on(self._bound, local):
            return
        host = permanent_address(local, [to])
        if has_better_join(host, self._dialing_from, self.current.host, ipv6=self._prefers_ipv6):
            with trio.move_on_after(BETTER_JOIN_WAIT):
                await self._decision.wait()
        if adopts_outgoing(self._certainty, local, is_to_self=to == Address(local, self.current.port)):
            self._certainty = Certainty.CONNECTED
            self.move(host)

    def replied(self, reply: PushPull, sent: str) -> None:
        """Handle the reply to a push/pull in which this agent has advertised the host `sent`."""
        if not self.is_decided and self._other_hosts(reply):
            self._decide(sent)

    def contacted(self, request: PushPull, local: str) -> None:
        """Handle a push/pull that has arrived at `local`. Call this before encoding the reply."""
        if self.is_decided or not (hosts := self._other_hosts(request)):
            return
        if adopts_incoming(local, interface_addresses(), hosts):
            peers = [Address(host, self.current.port) for host in hosts[:MAX_ROUTE_LOOKUPS]]
            self._decide(permanent_address(local, peers))
        else:
            self._decide(self.current.host)

    def _decide(self, host: str) -> None:
        if not is_routable(host):
            return
        self._certainty = Certainty.DECIDED
        self._decision.set()
        self.move(host)
        if self.current != self._initial:
            fields = {"addr": self.current, "previous": self._initial}
            log.info("advertising the address of the first join", extra=fields)

    def _other_hosts(self, state: PushPull) -> list[str]:
        hosts = []
        for row in state.nodes:
            if row.name != self._node.name:
                with suppress(RemoteProtocolError):  # the merge reports a malformed row
                    hosts.append(unpack_address(row.addr, row.port).host)
        return hosts
