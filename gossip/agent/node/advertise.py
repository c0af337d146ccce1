"""Chooses the address to advertise when the agent listens on all interfaces.

The agent prefers the local address that it would use to reach its seeds. Serf uses the address of the default
route instead, which is wrong if the members communicate over a different network. In Docker Swarm, for
example, the default route leads to the host, and other members cannot reach that address.
"""

from collections.abc import Collection, Sequence

import trio

from gossip.agent.node.interfaces import (
    Row,
    choose_address,
    default_interface,
    is_choice,
    source_towards,
)
from gossip.agent.node.resolve import resolve_all
from gossip.wire.address import Address

LOOKUP_TIMEOUT = 3.0
"""Timeout in seconds for resolving the seeds, so that a dead DNS server does not hold up startup for long."""


async def own_address(
    present: Collection[Row], seeds: Sequence[str], default_port: int, *, ipv6: bool
) -> str:
    """Return the address to advertise, chosen from the local interface addresses in `present`.

    Raises:
        StartError: there is no suitable address in the requested address family.
    """
    towards = await sources_towards(seeds, default_port) if is_choice(present, ipv6=ipv6) else frozenset()
    return choose_address(present, ipv6=ipv6, towards=towards, default=default_interface(ipv6=ipv6))


async def sources_towards(seeds: Sequence[str], default_port: int) -> frozenset[str]:
    """Return the local addresses that this machine would use to reach `seeds`.

    Seeds that cannot be resolved in time are ignored.
    """
    resolved: dict[str, tuple[Address, ...]] = {}
    with trio.move_on_after(LOOKUP_TIMEOUT):
        resolved, _ = await resolve_all(seeds, default_port)
    return frozenset(source_towards(to) for found in resolved.values() for to in found) - {""}
