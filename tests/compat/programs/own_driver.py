"""The core without an agent, driven as docs/design/sansio.md says."""
# ruff: noqa: T201 - the test compares what is printed

from random import Random

from gossip.serf.config import SerfConfig
from gossip.serf.node import LocalMember, SerfNode
from gossip.swim.effects import SendPacket
from gossip.wire.address import Address
from gossip.wire.packet import seal, unseal

HOMES = {name: Address(f"10.0.0.{number}", 7946) for number, name in enumerate(("a", "b"), 1)}
nodes = {
    name: SerfNode(
        SerfConfig(), LocalMember(name, bytes([10, 0, 0, number]), 7946), rng=Random(number), now=0.0
    )
    for number, name in enumerate(HOMES, 1)
}
a, b = nodes.values()
a.merge_remote_state(b.local_state(join=True), now=0.0, initiated=False, replay=False)
now = 0.0
while now < 3.0:
    now = min(node.next_deadline() for node in nodes.values())
    for name, node in nodes.items():
        node.handle_timeout(now)
        for effect in node.effects():
            if isinstance(effect, SendPacket):
                (to,) = (other for other in nodes if HOMES[other] == effect.to)
                datagram = seal(effect.parts, compress=False, crc=effect.crc, encryption=None, nonce=b"")
                nodes[to].receive_packet(unseal(datagram, encryption=None), HOMES[name], now)
print(sorted((member.name, member.status.name) for member in b.members()))
