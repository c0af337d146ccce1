"""A change of a single field of an alive message takes effect, by gossip and by push/pull."""

import pytest

from gossip.serf.tags import encode_tags
from gossip.swim.effects import SendPacket
from gossip.wire.address import unpack_address
from gossip.wire.codec import decode
from gossip.wire.messages import PROTOCOL_VERSIONS, Ack, Alive, Ping
from tests.unit.serf.harness import ME, PORT, alive, host, rig_of
from tests.unit.swim.harness import row

OTHER_VALUES = {
    "addr": host("n77"),
    "port": PORT + 1,
    "meta": encode_tags({"role": "web"}),
    "versions": PROTOCOL_VERSIONS[:-1] + b"\3",
}
FIELDS = [field for field in Alive.__struct_fields__ if field not in ("node", "incarnation")]
"""A new field needs an entry in `OTHER_VALUES`."""


def by_gossip(rig, name, incarnation, **fields):
    rig.hear(alive(name, incarnation, **fields))


def by_push_pull(rig, name, incarnation, **fields):
    rig.merge(None, row(name, incarnation, **fields))


def ack_pings_to(rig, address):
    for packet in rig.emitted(SendPacket):
        message = decode(packet.parts[0])
        if packet.to == address and isinstance(message, Ping):
            rig.hear(Ack(message.seq), source=address)


@pytest.mark.parametrize("deliver", [by_gossip, by_push_pull])
@pytest.mark.parametrize(
    ("field", "incarnation"), [*((each, 2) for each in FIELDS), ("addr", 1), ("port", 1)]
)
def test_changed_field_of_a_peer_is_stored_and_reported(deliver, field, incarnation):
    rig = rig_of("n1", "n2")
    change = {field: OTHER_VALUES[field]}
    expected = alive("n1", incarnation, **change)
    deliver(rig, "n1", incarnation, **change)
    ack_pings_to(rig, unpack_address(expected.addr, expected.port))
    rig.advance(10)
    assert rig.node.swim.table.by_name["n1"].alive == expected
    if field == "versions":
        assert rig.told() == []
    else:
        assert rig.told() == [("MemberUpdated", "n1")]
        assert rig.member("n1").alive == expected


@pytest.mark.parametrize("field", ["meta", "versions"])
def test_wrong_field_about_this_node_is_refuted(field):
    rig = rig_of("n1")
    own = rig.member(ME).alive
    fields = {name: getattr(own, name) for name in FIELDS}
    by_gossip(rig, ME, own.incarnation, **fields)
    assert rig.announced() == []
    by_gossip(rig, ME, own.incarnation, **fields | {field: OTHER_VALUES[field]})
    assert rig.announced() == [alive(ME, own.incarnation + 1, **fields)]
