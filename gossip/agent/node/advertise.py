"""Decides which address to advertise when the agent listens on all interfaces. Pure.

Until the agent has met another member, the address is a guess: that of the default route, as in Serf. The
guess is wrong if the members use another network. In Docker Swarm, for example, the default route leads to
the host. So the local address of the first successful join decides, whichever side has opened the connection.
If that address is floating or temporary, `gossip.system.permanent_address` finds its replacement.

The address changes before the agent sends its state, because peers treat a second address for one name as a
name conflict. For the same reason, later joins change nothing.

Most applications listen only on IPv4, and a booting host often gets IPv6 before its IPv4 lease. So IPv4 has a
head start if a seed has addresses in both families.
"""

from collections.abc import Iterable, Sequence
from enum import Enum, auto
from ipaddress import ip_address

from gossip.system.addresses import CONTAINER_BRIDGES, Row, is_ipv6
from gossip.wire.address import Address

IPV4_HEAD_START = 10.0
"""Seconds for which a first join does not use a dual-stack seed's IPv6 addresses, once they have a route."""


class Certainty(Enum):
    """How much is known about the advertised address."""

    GUESSED = auto()
    CONNECTED = auto()
    """A connection to a seed has used the address, but no other member has responded yet."""
    DECIDED = auto()
    """The address is configured, or another member knows it."""


def adopts_outgoing(certainty: Certainty, local: str, *, is_to_self: bool) -> bool:
    """Return whether to advertise `local`, the address of a connection that this agent has opened."""
    if certainty is Certainty.DECIDED or not is_routable(local):
        return False
    # A seed's name can resolve to several addresses of this agent. They must not take turns.
    return certainty is Certainty.GUESSED or not is_to_self


def adopts_incoming(local: str, interfaces: Iterable[Row], member_hosts: Iterable[str]) -> bool:
    """Return whether to advertise `local`, at which the first peer has reached this agent.

    `member_hosts` are the advertised addresses of the members that the peer knows.
    """
    if any(host == local and name.startswith(CONTAINER_BRIDGES) for name, host in interfaces):
        return False
    # A peer contacts a dual-stack seed in both families, even if its cluster uses only one.
    return is_routable(local) and any(is_ipv6(host) == is_ipv6(local) for host in member_hosts)


def second_choices(seed: Sequence[Address]) -> list[Address]:
    """Return the addresses of one `seed` that wait for `IPV4_HEAD_START`."""
    routable = [to for to in seed if is_routable(to.host)]
    has_ipv4 = any(not is_ipv6(to.host) for to in routable)
    return [to for to in routable if is_ipv6(to.host)] if has_ipv4 else []


def has_better_join(local: str, concurrent: Iterable[str], advertised: str, *, ipv6: bool = False) -> bool:
    """Return whether a join from `local` should wait for a join from one of the `concurrent` addresses.

    If joins work over several networks, the result then does not depend on which network is fastest. The
    family that `ipv6` names is preferred.
    """

    def preference(host: str) -> tuple[bool, bool, bool]:
        return is_routable(host), is_ipv6(host) == ipv6, host == advertised

    return any(preference(other) > preference(local) for other in concurrent)


def listens_on(bound: str, host: str) -> bool:
    """Return whether sockets that are bound to the wildcard `bound` are reachable at the local `host`."""
    return is_ipv6(bound) or not is_ipv6(host)


def is_routable(host: str) -> bool:
    """Return whether another machine could reach the IP address `host`."""
    ip = ip_address(host)
    return not (ip.is_loopback or ip.is_link_local)
