"""Detects that this machine has lost the address that the agent advertises.

This happens when a container is reconnected to a network, or when a DHCP lease expires. An agent that listens
on all addresses then advertises the new address, which `WatchedAddress` chooses.

The agent stops, so that a supervisor can restart it, in two cases. The first is that its sockets are bound to
the lost address. The second is that the machine has had no usable address for a while, as when a sidecar is
left in an empty network namespace after its main container restarts.
"""

import logging
import socket
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from typing import Self

import trio

from gossip.agent.agent import Agent
from gossip.agent.node.advertise import is_routable, listens_on
from gossip.agent.node.interfaces import (
    MAX_ROUTE_LOOKUPS,
    UNSPECIFIED,
    default_interface,
    interface_addresses,
    source_towards,
)
from gossip.serf.seeds import SeedKind
from gossip.system.addresses import WATCH_INTERVAL, Row, WatchedAddress, is_ipv6
from gossip.system.netlink import read_assignments
from gossip.system.permanent_address import permanent_host
from gossip.wire.address import Address

SAFETY_INTERVAL = 30.0
"""Maximum seconds of one wait. A sandbox may accept the subscription and never send a report."""
_RTMGRP_LINK, _RTMGRP_IPV4_IFADDR, _RTMGRP_IPV6_IFADDR = 0x1, 0x10, 0x100
log = logging.getLogger("gossip.agent")

EXIT_MOVED = 3

AddressReader = Callable[[], Iterable[Row]]


async def watch_machine_address(agent: Agent) -> None:
    """Run `watch_address` with this machine's addresses."""
    bound = agent.driver.transport.bound.host

    def reachable_addresses() -> list[Row]:
        return [row for row in interface_addresses() if listens_on(bound, row[1])]

    with AddressEvents() as events:
        await watch_address(agent, reachable_addresses, events.wait)


async def watch_address(
    agent: Agent,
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
    watched = WatchedAddress(own_address.current.host, present, may_move=may_move)
    if not (watched.is_in(present) or may_move):
        return
    while not watched.is_lost:
        checked_at = agent.driver.now()
        await trio.sleep(WATCH_INTERVAL)
        try:
            earlier, present = present, list(addresses())
        except OSError:  # out of file descriptors, which says nothing about the address
            continue
        previous = own_address.current
        if previous.host != watched.host:  # a join has chosen another address
            watched = WatchedAddress(previous.host, earlier, may_move=may_move)
        if watched.is_tentative and _was_reached(agent, checked_at, present):
            watched.confirm(present)
        ipv6 = is_ipv6(previous.host)
        routed = () if watched.is_settled else _sources_towards_peers(agent, ipv6=ipv6)
        watched.check(present, default_interface(ipv6=ipv6), routed)
        if watched.host != previous.host:
            fields = {"addr": Address(watched.host, previous.port), "previous": previous}
            log.warning("address changed: announcing the new one", extra=fields)
            own_address.move(watched.host)
        elif watched.is_settled:
            await wait_for_change()
    log.error(
        "address lost: stopping so that a supervisor can restart the agent", extra={"addr": watched.host}
    )
    if watched.missed:
        agent.abort(f"no network interface has its address {watched.host} any more", EXIT_MOVED)
    else:
        agent.abort(f"it has lost its address, and no peer reaches it at {watched.host}", EXIT_MOVED)


def _was_reached(agent: Agent, since: float, present: Iterable[Row]) -> bool:
    """Return whether a valid datagram from another machine has arrived after the time `since`."""
    symptoms, local = agent.driver.symptoms, {host for _, host in present}
    arrivals = (*symptoms.datagrams.items(), *symptoms.unknown_sources.values())
    return any(at > since and source.host not in local for source, at in arrivals)


def _sources_towards_peers(agent: Agent, *, ipv6: bool) -> set[str]:
    """Return the permanent addresses of one family at which the routes to seeds and other members start."""
    node = agent.driver.node
    peers = [to for seed in node.seeds.of_kind(*SeedKind) for to in node.seeds.addresses(seed)]
    peers += [member.address for member in node.notable_members() if member.name != node.name]
    usable = [to for to in peers if is_routable(to.host) and is_ipv6(to.host) == ipv6]
    sources, assignments = set(map(source_towards, usable[:MAX_ROUTE_LOOKUPS])), read_assignments()
    return {permanent_host(source, assignments, sources) for source in sources}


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
