"""Filters outbound traffic, so that the agent sends only to addresses where a member could be.

The node sends to addresses that it learns from peers, and a peer can announce any address. Without this
filter, one forged announcement could make every agent send packets to a multicast group, to a service on its
own loopback interface, or to its own IPC port. Addresses that an operator gives for a join are not checked.
"""

from functools import lru_cache
from ipaddress import ip_address

from gossip.agent.node.interfaces import UNSPECIFIED
from gossip.wire.address import ADDRESS_CACHE_SIZE, Address, pack_address, unpack_address, unusable_reason


class EgressFilter:
    """Checks destination addresses for one agent. `refusal(address)` returns why one is blocked, if it is."""

    def __init__(self, bound: Address, advertised: Address, rpc: Address | None = None) -> None:
        """Create a filter from this agent's own addresses.

        Args:
            bound: The address that the gossip sockets are bound to.
            advertised: The address that the agent advertises to peers.
            rpc: The address that the agent's IPC is bound to, or None if the IPC does not use TCP.
        """
        self._bound = bound
        self._rpc = rpc
        self.move(advertised)

    def move(self, advertised: Address) -> None:
        """Set a new advertised address, and clear the cached results."""
        self._own = (self._bound, advertised)
        self._own_hosts = {self._bound.host, advertised.host}
        self._loopback = any(ip_address(host).is_loopback for host in self._own_hosts)
        self.refusal = lru_cache(maxsize=ADDRESS_CACHE_SIZE)(self._refusal)

    def is_own(self, to: Address) -> bool:
        """Return whether `to` is this agent's bound or advertised address."""
        return to in self._own

    def _refusal(self, to: Address) -> str:
        """Return the reason why no member can be at `to`, or an empty string if the address is allowed."""
        if found := unusable_reason(to.host):
            return f"the address is {found}"
        if ip_address(to.host).is_loopback and not self._loopback:
            return "the address is loopback, and this agent's is not"
        if to in self._own:
            return "the address is this agent's own"
        if self._is_own_ipc(to):
            return "the address is this agent's own IPC"
        return ""

    def _is_own_ipc(self, to: Address) -> bool:
        """Return whether the IPC listens at `to`. A member may have the same port at another IP address."""
        if self._rpc is None or to.port != self._rpc.port:
            return False
        if self._rpc.host in UNSPECIFIED:
            return to.host in self._own_hosts or ip_address(to.host).is_loopback
        return to == unpack_address(pack_address(self._rpc.host), self._rpc.port)  # unmaps ::ffff:A.B.C.D
