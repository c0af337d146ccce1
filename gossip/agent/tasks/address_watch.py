"""Detects that this machine has lost the address that the agent advertises.

This happens when a container is reconnected to a network, or when a DHCP lease expires. An agent that listens
on all addresses then advertises the new address.

The agent stops, so that a supervisor can restart it, in two cases. The first is that its sockets are bound to
the lost address. The second is that the machine has had no address for a while, as when a sidecar is left in
an empty network namespace after its main container restarts.
"""

import logging
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from ipaddress import ip_address
from typing import TYPE_CHECKING

import trio

from gossip.agent.node.advertise import sources_towards
from gossip.agent.node.interfaces import (
    UNSPECIFIED,
    Row,
    choose_address,
    default_interface,
    interface_addresses,
    is_choice,
)
from gossip.agent.tasks.address_events import AddressEvents
from gossip.errors import LocalProtocolError, StartError
from gossip.wire.address import Address, pack_mapped_address

if TYPE_CHECKING:
    from gossip.agent.agent import Agent

log = logging.getLogger("gossip.agent")

EXIT_MOVED = 3
WATCH_INTERVAL = 1.0
"""Minimum seconds between two checks. While the address is present, only a kernel report causes a check."""
MISSED_CHECKS = 3
"""Consecutive checks that must miss the address. It may vanish briefly while an interface is reconfigured."""
MAX_CHECKS_WITHOUT_ADDRESS = 10
"""After this many checks without any address, the agent assumes that the network will not come back."""

AddressReader = Callable[[], Iterable[Row]]


async def watch_machine_address(agent: "Agent") -> None:
    """Run `watch_address` with this machine's addresses."""
    with AddressEvents() as events:
        await watch_address(agent, interface_addresses, events.wait)


async def watch_address(
    agent: "Agent",
    addresses: AddressReader,
    wait_for_change: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint,
) -> None:
    """Watch the address of `agent`, and stop the agent with `EXIT_MOVED` if it becomes unreachable.

    Three kinds of address are not watched: one set with ``--advertise`` (it may belong to a router), a
    loopback address that the agent is bound to, and one that no interface had at startup.
    """
    advertised, bound = agent.driver.node.members()[0].address, agent.driver.transport.address.host
    if agent.config.advertise:
        return
    watched = _WatchedAddress(advertised.host, addresses(), may_move=bound in UNSPECIFIED, ipv6=":" in bound)
    awaits_interface = watched.is_loopback and watched.may_move
    if not (watched.is_known or awaits_interface):
        return
    seeds = _Seeds(agent) if watched.may_move else None
    missed = 0
    while True:
        await trio.sleep(WATCH_INTERVAL)
        try:
            present = list(addresses())
        except OSError:  # out of file descriptors, which says nothing about the address
            continue
        if seeds is not None and (new := await seeds.better(advertised.host, present, ipv6=watched.ipv6)):
            advertised = _move(agent, advertised, new)
            watched = _WatchedAddress(new, present, may_move=True, ipv6=watched.ipv6)
        missed = 0 if watched.is_in(present) else missed + 1
        awaits_seeds = seeds is not None and seeds.are_pending(present, ipv6=watched.ipv6)
        if not missed and not awaits_seeds:
            await wait_for_change()
        if missed < MISSED_CHECKS:
            continue
        if new := watched.other(present):
            advertised = _move(agent, advertised, new)
            watched, missed = _WatchedAddress(new, present, may_move=True, ipv6=watched.ipv6), 0
        elif watched.is_lost(missed):
            break
    log.error(
        "address lost: stopping so that a supervisor can restart the agent", extra={"addr": advertised.host}
    )
    agent.stop_reason = f"no network interface has its address {advertised.host} any more"
    agent.stop(EXIT_MOVED)


class _Seeds:
    """Corrects the advertised address, which was only a guess if no seed could be resolved at startup."""

    def __init__(self, agent: "Agent") -> None:
        self._names = (*agent.config.start_join, *agent.config.retry_join)
        self._port = agent.driver.transport.address.port
        self._checks = 0

    def are_pending(self, present: list[Row], *, ipv6: bool) -> bool:
        """Return whether the seeds could still change the choice among the `present` addresses."""
        return bool(self._names) and is_choice(present, ipv6=ipv6)

    async def better(self, advertised: str, present: list[Row], *, ipv6: bool) -> str:
        """Return the local address that routes to the seeds if it differs from `advertised`, otherwise "".

        The seeds are resolved at doubling intervals until one of them has an address.
        """
        self._checks += 1
        if self._checks.bit_count() > 1 or not self.are_pending(present, ipv6=ipv6):
            return ""
        towards = await sources_towards(self._names, self._port)
        if not towards:
            return ""
        self._names = ()
        best = choose_address(present, ipv6=ipv6, towards=towards)
        return best if best in towards and advertised not in towards else ""


class _WatchedAddress:
    """The advertised address, and the machine's other addresses at the time it was chosen."""

    def __init__(self, host: str, present: Iterable[Row], *, may_move: bool, ipv6: bool) -> None:
        rows = list(present)
        self.may_move = may_move
        self.ipv6 = ipv6
        self.is_loopback = ip_address(host).is_loopback
        self.is_known = not self.is_loopback and any(address == host for _, address in rows)
        self._host = host
        self._before = {address for _, address in rows}
        self._interfaces = {name for name, address in rows if address == host and not self.is_loopback}

    def is_in(self, present: Iterable[Row]) -> bool:
        """Return whether peers can reach the agent. Loopback does not count, as it is only a fallback."""
        return not self.is_loopback and any(address == self._host for _, address in present)

    def other(self, present: Iterable[Row]) -> str:
        """Return a replacement address to advertise, or "" if there is none.

        The replacement must be new or on the same interface. Another address that was always present, such as
        that of a bridge, is unlikely to be reachable.
        """
        if not self.may_move:
            return ""
        rows = [row for row in present if row[0] in self._interfaces or row[1] not in self._before]
        try:
            host = choose_address(rows, ipv6=self.ipv6, default=default_interface(ipv6=self.ipv6))
        except StartError:
            return ""
        return "" if ip_address(host).is_loopback else host

    def is_lost(self, missed: int) -> bool:
        """Return whether to give up after `missed` consecutive checks."""
        return not self.is_loopback and (not self.may_move or missed >= MAX_CHECKS_WITHOUT_ADDRESS)


def _move(agent: "Agent", advertised: Address, host: str) -> Address:
    """Advertise `host` as the agent's new address, and return the full address."""
    new_address = Address(host, advertised.port)
    log.warning(
        "address changed: announcing the new one", extra={"addr": new_address, "previous": advertised}
    )
    agent.driver.destinations.move(new_address)
    with suppress(LocalProtocolError):  # the agent is leaving, so peers no longer need its address
        agent.driver.apply(lambda node, now: node.move(pack_mapped_address(host), now))
    return new_address
