"""Chooses among a machine's addresses: at startup, and when the advertised address disappears. Pure."""

from collections.abc import Iterable, Sequence
from ipaddress import ip_address

from gossip.errors import StartError

Row = tuple[str, str]
"""An interface name and one of its IP addresses."""
CONTAINER_BRIDGES = ("docker", "br-", "podman", "cni", "virbr", "lxcbr", "lxdbr")
"""Name prefixes of the interfaces that only this host's containers and virtual machines can reach."""
WATCH_INTERVAL = 1.0
"""Minimum seconds between two checks. While the address is present, only a kernel report causes a check."""
MISSED_CHECKS = 3
"""Consecutive checks that must miss the address. It may vanish briefly while an interface is reconfigured."""
MAX_CHECKS_WITHOUT_ADDRESS = 10
"""After this many checks without any address, the agent assumes that the network will not come back."""
MAX_LOST_ADDRESSES = 8
"""How many lost addresses the agent returns to if they reappear. The oldest is forgotten."""


def is_ipv6(host: str) -> bool:
    """Return whether the IP address `host` is an IPv6 address."""
    return ":" in host


def guess_address(candidates: Iterable[Row], *, ipv6: bool, default: str = "") -> str:
    """Return a private address among this machine's `candidates`, or else a loopback address.

    The family that `ipv6` names is preferred, and then the interface `default`, which has the default route.

    Raises:
        StartError: there is no such address.
    """

    def preference(row: Row) -> tuple[bool, bool, bool]:
        interface, host = row
        return not ip_address(host).is_loopback, is_ipv6(host) == ipv6, interface == default

    eligible = [row for row in candidates if not ((ip := ip_address(row[1])).is_global or ip.is_link_local)]
    if not eligible:
        raise StartError("cannot choose an address to advertise: no private address found (use --advertise)")
    return max(eligible, key=preference)[1]


class WatchedAddress:
    """Follows the machine's addresses. `host` is the address to advertise."""

    def __init__(self, host: str, present: Sequence[Row], *, may_move: bool) -> None:
        self.host = host
        self.missed = 0  # consecutive checks without `host`
        self._may_move = may_move
        self._before = present  # the addresses at the last check that found `host`
        self._lost: list[str] = []  # earlier values of `host`, oldest first

    @property
    def is_lost(self) -> bool:
        """Whether the agent should stop, so that its supervisor restarts it."""
        limit = MAX_CHECKS_WITHOUT_ADDRESS if self._may_move else MISSED_CHECKS
        return self.missed >= limit and not _is_loopback(self.host)

    def is_in(self, present: Iterable[Row]) -> bool:
        """Return whether peers can reach the agent. Loopback does not count, as it is only a fallback."""
        return not _is_loopback(self.host) and any(host == self.host for _, host in present)

    def check(self, present: Sequence[Row], default: str = "") -> None:
        """Take the machine's current addresses. The interface `default` has the default route."""
        hosts = {host for _, host in present if not _is_loopback(host)}
        self.missed += 1
        if returned := next((host for host in self._lost if host in hosts), ""):
            del self._lost[self._lost.index(returned) :]
            self.host = returned
        elif self.host not in hosts and (replacement := self._replacement(present, default)):
            self._lost = [*self._lost, self.host][-MAX_LOST_ADDRESSES:]
            self.host = replacement
        if self.host in hosts:
            self.missed, self._before = 0, present

    def _replacement(self, present: Sequence[Row], default: str) -> str:
        if not self._may_move or self.missed < MISSED_CHECKS:
            return ""
        try:
            return guess_address(filter(self._may_replace, present), ipv6=is_ipv6(self.host), default=default)
        except StartError:
            return ""

    def _may_replace(self, row: Row) -> bool:
        interface, host = row
        if _is_loopback(host):
            return False
        if _is_loopback(self.host):
            return row not in self._before
        if is_ipv6(host) != is_ipv6(self.host):  # the peers may have only this family
            return False
        if (interface, self.host) in self._before:
            return True
        # A reconnected container gets a new interface. Any other interface leads to another network.
        is_new = all(interface != name for name, _ in self._before)
        return is_new and not interface.startswith(CONTAINER_BRIDGES)


def _is_loopback(host: str) -> bool:
    return ip_address(host).is_loopback
