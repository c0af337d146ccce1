"""Detects that this machine has lost the address that the agent advertises.

This happens when a container is reconnected to a network, or when a DHCP lease expires. An agent that listens
on all addresses then advertises the new address.

The agent stops, so that a supervisor can restart it, in two cases. The first is that its sockets are bound to
the lost address. The second is that the machine has had no address for a while, as when a sidecar is left in
an empty network namespace after its main container restarts.
"""

import logging
import socket
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from ipaddress import ip_address
from typing import TYPE_CHECKING, Self

import trio

from gossip.agent.node.advertise import guess_address, is_ipv6, listens_on
from gossip.agent.node.interfaces import UNSPECIFIED, Row, default_interface, interface_addresses
from gossip.errors import StartError
from gossip.wire.address import Address

if TYPE_CHECKING:
    from gossip.agent.agent import Agent

SAFETY_INTERVAL = 30.0
"""Maximum seconds of one wait. A sandbox may accept the subscription and never send a report."""
_RTMGRP_LINK, _RTMGRP_IPV4_IFADDR, _RTMGRP_IPV6_IFADDR = 0x1, 0x10, 0x100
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
    bound = agent.driver.transport.bound.host

    def reachable_addresses() -> list[Row]:
        return [row for row in interface_addresses() if listens_on(bound, row[1])]

    with AddressEvents() as events:
        await watch_address(agent, reachable_addresses, events.wait)


async def watch_address(
    agent: "Agent",
    addresses: AddressReader,
    wait_for_change: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint,
) -> None:
    """Watch the address of `agent`, and stop the agent with `EXIT_MOVED` if it becomes unreachable.

    Three kinds of address are not watched: one set with ``--advertise`` (it may belong to a router), a
    loopback address that the agent is bound to, and one that no interface had at startup.
    """
    if agent.config.advertise:
        return
    own_address = agent.driver.own_address
    may_move = agent.driver.transport.address.host in UNSPECIFIED
    present = list(addresses())
    watched = _WatchedAddress(own_address.current.host, present, may_move=may_move)
    if not (watched.is_known or may_move):
        return
    missed = 0
    while missed < MISSED_CHECKS or not watched.is_lost(missed):
        await trio.sleep(WATCH_INTERVAL)
        if own_address.current.host != watched.host:
            watched, missed = _WatchedAddress(own_address.current.host, present, may_move=may_move), 0
        try:
            present = list(addresses())
        except OSError:  # out of file descriptors, which says nothing about the address
            continue
        missed = 0 if watched.is_in(present) else missed + 1
        if not missed:
            await wait_for_change()
        elif missed >= MISSED_CHECKS and (new := watched.other(present)):
            previous = own_address.current
            fields = {"addr": Address(new, previous.port), "previous": previous}
            log.warning("address changed: announcing the new one", extra=fields)
            own_address.move(new)
            missed = 0
    log.error(
        "address lost: stopping so that a supervisor can restart the agent", extra={"addr": watched.host}
    )
    agent.abort(f"no network interface has its address {watched.host} any more", EXIT_MOVED)


class _WatchedAddress:
    """The advertised address, and the machine's other addresses at the time it was chosen."""

    def __init__(self, host: str, present: Iterable[Row], *, may_move: bool) -> None:
        rows = list(present)
        self.may_move = may_move
        self.is_loopback = ip_address(host).is_loopback
        self.is_known = not self.is_loopback and any(address == host for _, address in rows)
        self.host = host
        self._before = {address for _, address in rows}
        self._interfaces = {name for name, address in rows if address == host and not self.is_loopback}

    def is_in(self, present: Iterable[Row]) -> bool:
        """Return whether peers can reach the agent. Loopback does not count, as it is only a fallback."""
        return not self.is_loopback and any(address == self.host for _, address in present)

    def other(self, present: Iterable[Row]) -> str:
        """Return a replacement address to advertise, or "" if there is none.

        The replacement must be new or on the same interface. Another address that was always present, such as
        that of a bridge, is unlikely to be reachable.
        """
        if not self.may_move:
            return ""
        rows = [row for row in present if row[0] in self._interfaces or row[1] not in self._before]
        ipv6 = is_ipv6(self.host)
        if not self.is_loopback:  # the peers may have only this family
            rows = [row for row in rows if is_ipv6(row[1]) == ipv6]
        try:
            host = guess_address(rows, ipv6=ipv6, default=default_interface(ipv6=ipv6))
        except StartError:
            return ""
        return "" if ip_address(host).is_loopback else host

    def is_lost(self, missed: int) -> bool:
        """Return whether to give up after `missed` consecutive checks."""
        return not self.is_loopback and (not self.may_move or missed >= MAX_CHECKS_WITHOUT_ADDRESS)


class AddressEvents:
    """A subscription to the kernel's reports of address changes (rtnetlink(7)). It is a context manager."""

    def __init__(self) -> None:
        self._socket: socket.socket | None = None

    def __enter__(self) -> Self:
        try:
            kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK
            self._socket = socket.socket(socket.AF_NETLINK, kind, socket.NETLINK_ROUTE)
            self._socket.bind((0, _RTMGRP_LINK | _RTMGRP_IPV4_IFADDR | _RTMGRP_IPV6_IFADDR))
        except OSError:
            self.__exit__()
        return self

    def __exit__(self, *_: object) -> None:
        if self._socket is not None:
            self._socket.close()
        self._socket = None

    async def wait(self) -> None:
        """Wait until something may have changed since the last wait. Without netlink, return at once."""
        if self._socket is None:
            return
        with trio.move_on_after(SAFETY_INTERVAL):
            await trio.lowlevel.wait_readable(self._socket)
        with suppress(OSError):  # the queue is empty, or it has overflowed
            while self._socket.recv(1):  # this discards the rest of the report
                pass
