"""Runs the agent's choice of address on a host that has lost its address.

The host has two other addresses, which no peer can reach. A tunnel has appeared since the agent started, and
Docker creates its bridge during the outage. If the agent gives up, it is restarted. The new agent gets the
host's real address, which a real agent learns from its first join.
"""

from gossip.sim.cluster import Cluster
from gossip.sim.host import Host
from gossip.sim.network import NetworkFault
from gossip.system.addresses import WATCH_INTERVAL, WatchedAddress
from gossip.wire.address import pack_address

TUNNEL, BRIDGE = ("tun0", "192.168.9.1"), ("docker0", "172.17.0.1")


def watch_address(cluster: Cluster, host: Host, outage: NetworkFault) -> None:
    """Check the addresses of `host` periodically, until `outage` has ended or the agent has stopped."""
    own, node = ("eth0", host.address.host), host.node
    watched = WatchedAddress(host.address.host, [own], may_move=True)
    watched.check([own, TUNNEL])

    def check() -> None:
        if node is None or host.node is not node:
            return
        is_missing = cluster.network.is_imposed(outage)
        watched.check([TUNNEL, BRIDGE] if is_missing else [own, TUNNEL, BRIDGE])
        if watched.host != node.members()[0].address.host:
            addr = pack_address(watched.host)
            cluster.command(host, lambda agent, now: agent.move(addr, now), f"advertises {watched.host}")
        if is_missing and watched.is_lost:
            cluster.restart(host)
        elif is_missing:
            cluster.schedule.at(cluster.now + WATCH_INTERVAL, check)

    check()
