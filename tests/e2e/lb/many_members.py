"""Runs many hosts with fake agents in one process, so that a small machine can hold a large cluster.

Usage: ``python -m tests.e2e.lb.many_members AGENT ADDRESS…``

The fake agents announce themselves to AGENT. They do not detect failures, so the cluster also needs real
agents.
"""

import socket
import sys
import time

from gossip.serf.tags import encode_tags
from gossip.wire.address import Address, pack_address
from gossip.wire.messages import PROTOCOL_VERSIONS, Alive
from tests.e2e.lb.hosts import PORT as WEB_PORT
from tests.e2e.lb.hosts import name_of
from tests.support.fake_agents import PORT, FakeAgents


class FakeHosts(FakeAgents):
    """Fake agents at the given addresses."""

    def __init__(self, addresses: list[str]) -> None:
        super().__init__(0, "")
        tags = encode_tags({"role": "backend", "port": str(WEB_PORT)})
        for host in addresses:
            sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            sock.bind((host, PORT))
            place = (pack_address(host), PORT)
            self.sockets[sock] = Alive(
                int(time.time()), name_of(host), *place, tags, bytes(PROTOCOL_VERSIONS)
            )


if __name__ == "__main__":
    crowd = FakeHosts(sys.argv[2:])
    crowd.announce(Address(sys.argv[1], PORT))
    crowd.run()
