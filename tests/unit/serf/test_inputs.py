"""What holds for every input of a node: its news is gossiped, and its limits start anew."""

import pytest
from msgspec.structs import replace

from gossip.serf.config import SerfConfig
from gossip.serf.queries import WANTS_ACK, QueryRequest
from gossip.swim.config import SwimConfig
from gossip.swim.effects import OpenStreamPing, SendPacket
from gossip.swim.incarnation import MAX_INCARNATION_RISE
from gossip.wire.messages import Ack, Alive, Dead, Ping, UserMessage
from gossip.wire.serf_codec import encode_serf
from gossip.wire.serf_messages import JoinIntent, LeaveIntent, Query, UserEvent
from tests.unit.serf.harness import ME, Rig, address_of, host, query, rig_of, state
from tests.unit.swim.harness import row

EVENT = UserEvent(5, "deploy", b"", False)


def join(rig: Rig) -> None:
    attempt = rig.node.join(["seed"])
    rig.node.seeds_resolved(attempt, {"seed": (address_of("n1"),)}, (), rig.now)
    rig.node.contact_ended(attempt, address_of("n1"), "", now=rig.now)


@pytest.mark.parametrize(
    ("give_input", "kind"),
    [
        (join, JoinIntent),
        (lambda rig: rig.node.announce_join(rig.now), JoinIntent),
        (lambda rig: rig.node.force_leave("n2", prune=False, now=rig.now), LeaveIntent),
        (lambda rig: rig.node.move(host("n77"), rig.now), Alive),
        (lambda rig: rig.node.set_tags({"a": "b"}, rig.now), Alive),
        (lambda rig: rig.node.query(QueryRequest(name="uptime"), rig.now), Query),
        (lambda rig: rig.node.receive_user_message(encode_serf(EVENT), rig.now), UserEvent),
        (lambda rig: rig.say(query(5)), Query),
        (lambda rig: rig.merge(None, row("n9")), Alive),
        (lambda rig: rig.fail("n2"), Dead),
    ],
)
def test_an_idle_node_gossips_the_news_of_each_input_at_once(give_input, kind):
    rig = rig_of("n1", "n2", config=SerfConfig(swim=SwimConfig(fast_gossip_rate=2)))
    rig.advance(20.0)
    rig.forget()
    give_input(rig)
    assert rig.sent(kind)


def test_the_limit_on_relayed_responses_starts_anew_with_each_input():
    rig = rig_of("n1", "n2", "n3", "n4")
    for ltime in range(1, 100):
        rig.forget()
        relayed = replace(query(ltime, flags=WANTS_ACK), relay_factor=2)
        rig.node.receive_user_message(encode_serf(relayed), rig.now)
        assert len(rig.emitted(SendPacket)) == 3


def test_a_serf_message_shows_that_the_network_works():
    rig = rig_of("n1")
    rig.hear(UserMessage(encode_serf(EVENT)), source=address_of("n1"))
    assert rig.node.last_heard == rig.now


def test_a_late_timer_counts_as_lag():
    rig = Rig()
    late = rig.node.next_deadline() + 0.5
    rig.node.handle_timeout(late)
    assert rig.node.swim.health.lag(late) == pytest.approx(0.5)


@pytest.mark.parametrize("was_accepted", [False, True])
def test_a_refusal_shows_an_absent_agent_unless_its_host_has_accepted_the_connection(was_accepted):
    rig = rig_of("n1")
    rig.node.swim.check_member("n1", rig.now)
    rig.advance(rig.node.config.swim.probe_timeout)
    (stream,) = rig.emitted(OpenStreamPing)
    if was_accepted:
        rig.node.stream_ping_accepted(stream.seq, rig.now)
    rig.node.stream_ping_failed(stream.seq, "connection refused", rig.now, refused=True)
    assert rig.node.swim.detector.find_probe(stream.seq).is_target_absent is not was_accepted


@pytest.mark.parametrize("initiated", [False, True])
def test_only_our_own_join_may_raise_our_incarnation_beyond_the_limit(initiated):
    rig, previous_run = rig_of(), 10 * MAX_INCARNATION_RISE
    rig.merge(None, row(ME, previous_run), join=True, initiated=initiated)
    assert (rig.node.swim.table.me.incarnation > previous_run) is initiated


@pytest.mark.parametrize("left", [(), ("n1",)])
def test_the_next_intent_is_newer_than_every_status_in_a_push_pull(left):
    rig = rig_of("n1", "n2")
    rig.merge(state(statuses={"n1": 50, "n2": 3}, left=left))
    rig.drain_queues()
    rig.node.announce_join(rig.now)
    (intent,) = rig.queued()
    assert intent.ltime > 50


def test_an_ack_carries_the_coordinate_of_the_latest_measurement():
    rig, payloads = rig_of("n1"), []
    for _ in range(3):
        rig.forget()
        rig.hear(Ping(1, ME), source=address_of("n1"))
        payloads += [ack.payload for ack in rig.sent(Ack)]
        rig.node.swim.check_member("n1", rig.now)
        rig.advance(0.01)
        rig.hear(Ack(rig.sent(Ping)[0].seq, payloads[0]))
        rig.advance(2.0)
    assert len(set(payloads)) == 3
