"""Checks that incarnations and addresses only move forward, and only on a member's own word."""

from hypothesis import given
from hypothesis import strategies as st

from gossip.serf.node import SerfNode
from gossip.swim.effects import SendPacket
from gossip.wire.address import pack_address
from gossip.wire.codec import decode
from gossip.wire.messages import Ack, Dead, MemberState, Ping
from tests.unit.properties.strategies import fewer_examples
from tests.unit.serf.harness import Rig, alive, host
from tests.unit.sim.harness import LOCAL, advance, block, cluster_of

View = dict[str, tuple[int, MemberState, object]]


def view(node: SerfNode) -> View:
    rows = node.swim.table.by_name
    return {name: (row.incarnation, row.state, row.address) for name, row in rows.items()}


ADDRESSES = [host(f"n{number}") for number in range(1, 6)]
OWNERS = ("n1", "n2", "n3")
CLAIMS = st.one_of(
    st.builds(
        lambda name, incarnation, addr: alive(name, incarnation, addr=addr),
        st.sampled_from(OWNERS),
        st.integers(1, 4),
        st.sampled_from(ADDRESSES),
    ),
    st.builds(Dead, st.integers(1, 4), st.sampled_from(OWNERS), st.sampled_from(OWNERS)),
    st.sampled_from([0.2, 1.0, 4.0, 40.0]),
)


def ack_pings(rig: Rig, unresponsive: set[bytes]) -> None:
    """Ack every ping that was sent to an address that is not in `unresponsive`."""
    pings = [
        (packet.to, message)
        for packet in rig.emitted(SendPacket)
        for message in map(decode, packet.parts)
        if isinstance(message, Ping)
    ]
    rig.forget()
    for to, ping in pings:
        if pack_address(to.host) not in unresponsive:
            rig.hear(Ack(ping.seq), source=to)


def addresses_by_name(node: SerfNode) -> dict[str, bytes]:
    return {name: row.alive.addr for name, row in node.swim.table.by_name.items()}


@given(st.sets(st.sampled_from(ADDRESSES)), st.lists(CLAIMS, max_size=12))
def test_name_moves_only_from_an_unresponsive_address_to_a_responsive_one(unresponsive, steps):
    rig = Rig(LOCAL, members=OWNERS)
    held = addresses_by_name(rig.node)
    for claim in steps:
        if not isinstance(claim, float):
            rig.hear(claim)
            assert (
                addresses_by_name(rig.node).items() >= held.items()
            )  # no immediate move: both are pinged first
        end = rig.now + (claim if isinstance(claim, float) else 0.0)
        while rig.node.next_deadline() <= end:
            before = addresses_by_name(rig.node)
            rig.advance(max(0.0, rig.node.next_deadline() - rig.now))
            held = addresses_by_name(rig.node)
            for name in held.keys() & before.keys():
                assert held[name] == before[name] or (
                    before[name] in unresponsive and held[name] not in unresponsive
                )
            ack_pings(rig, unresponsive)
        rig.advance(end - rig.now)


NAMES = ("n0", "n1", "n2", "n3", "n4")
NAME = st.sampled_from(NAMES)
LINKS = st.lists(st.tuples(NAME, NAME), max_size=8)
PAUSE = st.sampled_from([0.5, 3.0, 10.0])


def views(cluster):
    return {host.name: view(host.node) for host in cluster.up()}


@fewer_examples
@given(st.integers(), st.lists(st.tuples(st.frozensets(NAME, max_size=2), PAUSE), max_size=8))
def test_only_a_member_itself_raises_its_incarnation(seed, islands):
    cluster = cluster_of(len(NAMES), LOCAL, seed=seed)
    for island, pause in islands:
        block(cluster, island, set(NAMES) - island)
        for _ in range(8):
            before = views(cluster)
            advance(cluster, pause / 8)
            own = {host.name: host.node.swim.table.me.incarnation for host in cluster.up()}
            for name, seen in views(cluster).items():
                assert all(seen[other][0] <= own[other] for other in seen)
                assert all(
                    seen[other][0] >= before[name][other][0] for other in seen.keys() & before[name].keys()
                )
        cluster.network.lift_all()


@fewer_examples
@given(st.integers(), LINKS, st.lists(st.tuples(NAME, PAUSE), max_size=8))
def test_views_never_revert_to_a_members_earlier_address(seed, cuts, moves):
    cluster = cluster_of(len(NAMES), LOCAL, seed=seed)
    for source, target in cuts:
        block(cluster, [source], [target])
    address_history = {name: [cluster.hosts[name].address] for name in NAMES}
    # Index of the known address, by (viewer, member, viewer's run).
    known: dict[tuple[str, str, int], int] = {}
    for mover, pause in moves:
        address_history[mover].append(cluster.move(cluster.hosts[mover]).address)
        for _ in range(4):
            advance(cluster, pause / 4)
            for viewer, seen in views(cluster).items():
                for name, (_, _, address) in seen.items():
                    key = (viewer, name, cluster.hosts[viewer].life)
                    index = address_history[name].index(address)
                    assert index >= known.get(key, 0)
                    known[key] = index
