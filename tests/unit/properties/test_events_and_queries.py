"""Events and queries follow docs/protocol 5.2 to 5.6. Each is delivered once, also across a restart."""

from random import Random

import pytest

from gossip.errors import LocalProtocolError, RemoteProtocolError
from gossip.serf import chunked_merge
from gossip.serf.config import SerfConfig
from gossip.serf.dedup import RecentTimes
from gossip.serf.effects import QueryAcked, QueryAnswered, QueryFinished, QueryReceived, UserEventReceived
from gossip.serf.events import UserEvents
from gossip.serf.node import LocalMember, SerfNode
from gossip.serf.queries import QueryRequest
from gossip.swim.effects import SendPacket
from gossip.wire.messages import MemberState, PushPull
from gossip.wire.query_codec import decode_conflict_response
from gossip.wire.serf_codec import encode_serf
from gossip.wire.serf_messages import PastEvent, PastEvents, Query, QueryResponse, UserEvent
from tests.unit.properties.models import BOTH, PROFILES, RARELY, given_choices, model_test, raises_if, step
from tests.unit.properties.wire_oracle import message, pack
from tests.unit.serf.harness import ME, PORT, Rig, address_of, host, past, query, rig_of, state
from tests.unit.swim.harness import row

LAN = SerfConfig(swim=PROFILES["lan"])
AHEAD = (-513, -512, -511, -2, -1, -1, -1, 0, 0, 1, 510, 511)
"""How far a message's time is ahead of the clock. The buffer has 512 slots."""


class Channel:
    """The model of one Lamport clock and its buffer."""

    def __init__(self):
        self.clock, self.minimum, self.delivered = 1, 0, set()

    def time(self, ahead):
        return max(1, self.clock + ahead)

    def is_new(self, time, identity):
        self.clock = max(self.clock, time + 1)
        if time < max(self.minimum, self.clock - 512) or (time, identity) in self.delivered:
            return False
        self.delivered.add((time, identity))
        return True


class Deliveries:
    @step(profile=PROFILES)
    def __init__(self, profile):
        self.rig = rig_of("n1", config=SerfConfig(swim=PROFILES[profile]))
        self.events, self.queries = Channel(), Channel()

    def expect(self, *, events=(), queries=(), gossip=()):
        assert [each.event for each in self.rig.emitted(UserEventReceived)] == list(events)
        received = [each.query for each in self.rig.emitted(QueryReceived)]
        assert [(each.ltime, each.id) for each in received] == [(each.ltime, each.id) for each in queries]
        assert self.rig.queued() == list(gossip)

    @step(4, ahead=AHEAD, name="ab", payload=(b"", b"x"), coalesce=RARELY)
    def receive_event(self, ahead, name, payload, coalesce):
        event = UserEvent(self.events.time(ahead), name, payload, coalesce)
        self.rig.say(event)
        new = [event] if self.events.is_new(event.ltime, PastEvent(name, payload)) else []
        self.expect(events=new, gossip=new)

    @step(size=(0, 0, 470, 475, 476, 477, 478, 479, 480, 481, 512), coalesce=BOTH)
    def send_event(self, size, coalesce):
        event = UserEvent(self.events.clock, "a", bytes(size), coalesce)
        with raises_if(len(encode_serf(event)) > 512, LocalProtocolError):
            self.rig.node.user_event("a", event.payload, coalesce=coalesce, now=self.rig.now)
            assert self.events.is_new(event.ltime, PastEvent("a", event.payload))
            self.expect(events=[event], gossip=[event])

    @step(3, ahead=AHEAD, number=(1, 2), flags=range(4))
    def receive_query(self, ahead, number, flags):
        asked = query(self.queries.time(ahead), number, flags)
        self.rig.say(asked)
        new = [asked] if self.queries.is_new(asked.ltime, number) else []
        self.expect(queries=new, gossip=[] if flags & 2 else new)
        acks = [QueryResponse(asked.ltime, number, ME, 1)] if new and flags & 1 else []
        assert self.rig.sent(QueryResponse) == acks

    @step()
    def send_query(self):
        self.rig.node.query(QueryRequest(name="q"), self.rig.now)
        (asked,) = self.rig.queued()
        assert self.queries.is_new(self.queries.clock, asked.id)
        self.expect(queries=[asked], gossip=[asked])

    @step(2, ahead=AHEAD, query_ahead=(-1, 0, 3), join=BOTH, initiated=BOTH, replay=BOTH)
    def push_pull(self, ahead, query_ahead, join, initiated, replay):
        time, query_time = self.events.time(ahead), self.queries.time(query_ahead)
        history = PastEvents(time, (PastEvent("a"), PastEvent("b", b"x")))
        remote = state(event_ltime=time + 1, events=[history], query_ltime=query_time)
        self.rig.merge(remote, join=join, initiated=initiated, replay=replay)
        self.queries.clock = max(self.queries.clock, query_time)
        if join and initiated and not replay:
            self.events.minimum = max(self.events.minimum, time + 1)
        new = [each for each in history.events if self.events.is_new(time, each)]
        self.expect(events=[UserEvent(time, each.name, each.payload) for each in new])

    @step(0.5)
    def restart(self):
        old, me = self.rig.node, LocalMember(ME, host(ME), PORT)
        old.announce_join(self.rig.now)
        self.rig.node = SerfNode(old.config, me, rng=Random(1), now=self.rig.now, saved=old.saved_state())
        assert self.rig.node.clocks == old.clocks
        self.rig.meet("n1")
        for channel in (self.events, self.queries):
            channel.minimum = channel.clock

    def check(self):
        sent = self.rig.node.own_state(join=False).serf
        assert (sent.event_ltime, sent.query_ltime) == (self.events.clock, self.queries.clock)
        history = {(slot.ltime, event) for slot in sent.events for event in slot.events}
        oldest = max(self.events.minimum, self.events.clock - 512)
        assert (
            {each for each in self.events.delivered if each[0] >= oldest} <= history <= self.events.delivered
        )
        self.rig.drain_queues()
        self.rig.forget()


test_each_event_and_query_is_delivered_once = model_test(Deliveries, runs=60, steps=60)


class FullBuffer:
    @step(capacity=(2, 4, 100), capacity_bytes=(6, 100))
    def __init__(self, capacity, capacity_bytes):
        self.buffer = RecentTimes(4, capacity, capacity_bytes)
        self.capacity, self.capacity_bytes = capacity, capacity_bytes
        self.clock, self.delivered = 10, set()

    @step(ahead=(-5, -4, -3, -2, -2, -1, -1, 0, 1, 3), size=(1, 2, 3))
    def receive(self, ahead, size):
        time = self.clock + ahead
        self.clock = max(self.clock, time + 1)
        try:
            is_new = self.buffer.add_if_new(time, size, self.clock, size)
        except RemoteProtocolError:
            newer = [each for at, sizes in self.buffer for each in sizes if at >= time]
            assert len(newer) == self.capacity or sum(newer) + size > self.capacity_bytes
            return
        if is_new:
            assert (time, size) not in self.delivered
            self.delivered.add((time, size))
        else:
            assert ahead < 0

    def check(self):
        sizes = [each for _, sizes in self.buffer for each in sizes]
        assert len(self.buffer) == len(sizes) <= self.capacity
        assert self.buffer.size_bytes == sum(sizes) <= self.capacity_bytes


test_full_buffer_delivers_nothing_twice = model_test(FullBuffer, runs=50, steps=100)

FILTERS = {
    b"\0" + pack(["n1", ME]): True,
    message(1, Tag="role", Expr="eb"): True,
    message(1, Tag="role", Expr="e.$"): True,
    message(1, Tag="missing", Expr="^$"): True,
    b"\0" + pack([ME + "2"]): False,
    message(1, Tag="role", Expr="^eb"): False,
    message(1, Tag="role", Expr="("): False,
    message(2): False,
}
"""Whether each filter selects a member with the tag role=web."""


@given_choices(
    200, first=FILTERS, second=[*FILTERS][:5], sender=("n1", "n1", "n9"), relays=range(6), delay=(0, 2, 2.1)
)
def test_selected_member_responds_once_before_the_deadline(first, second, sender, relays, delay):
    rig = Rig(LAN, members=["n1", "n2", "n3", "n4"], tags={"role": "web"})
    rig.fail("n4")
    asked = Query(5, 7, host(sender), PORT, sender, (first, second), 1, relays, 2 * 10**9, "q", b"?")
    rig.say(asked)
    assert rig.queued() == [asked]
    if not (FILTERS[first] and FILTERS[second]):
        assert not rig.emitted(QueryReceived | SendPacket)
        return
    (received,) = rig.emitted(QueryReceived)
    rig.forget()
    for payload, is_rejected in ((bytes(1000), True), (b"!", delay > 2), (b"again", True)):
        with raises_if(is_rejected, LocalProtocolError):
            rig.node.respond(received.query, payload, rig.now + delay)
    if delay > 2 or sender == "n9":
        assert not rig.emitted(SendPacket)
        return
    direct, *relayed = rig.emitted(SendPacket)
    response = message(5, LTime=5, ID=7, From=ME, Flags=0, Payload=b"!")
    assert direct == SendPacket(address_of("n1"), (b"\x08" + response,))
    assert len({each.to for each in relayed} - {address_of("n4"), address_of(ME)}) == len(relayed)
    assert len(relayed) == (min(relays, 3) if relays < 5 else 0)
    for packet in relayed:
        rig.node.receive_packet(packet.parts, address_of("n2"), rig.now)
        assert rig.node.effects() == [direct]


class Replies:
    @step(peers=(1, 8, 9), failed=(0, 1))
    def __init__(self, peers, failed):
        self.rig = rig_of(*(f"n{number}" for number in range(1, peers + 1)), config=LAN)
        if failed:
            self.rig.fail("n1")
        self.default_timeout = 6.4 if peers - failed >= 9 else 3.2
        self.asked, self.deadlines, self.seen, self.expected = [], {}, set(), []

    @step(timeout=(None, 1.0), wants_acks=BOTH, nodes=((), ("n1",)))
    def ask(self, timeout, wants_acks, nodes):
        token = self.rig.node.query(
            QueryRequest(name="q", timeout=timeout, wants_acks=wants_acks, nodes=nodes), self.rig.now
        )
        self.asked.append((token, *self.rig.queued()))
        self.deadlines[token] = self.rig.now + (timeout or self.default_timeout)
        if wants_acks and not nodes:
            self.expected = [QueryAcked(token, ME)]

    @step(5, age=(1, 2), sender=("n1", "n2"), is_ack=BOTH, wrong_id=RARELY, wrong_time=RARELY)
    def reply(self, age, sender, is_ack, wrong_id, wrong_time):
        if age > len(self.asked):
            return
        token, asked = self.asked[-age]
        self.rig.say(QueryResponse(asked.ltime + wrong_time, asked.id + wrong_id, sender, int(is_ack), b"!"))
        effect = QueryAcked(token, sender) if is_ack else QueryAnswered(token, sender, b"!")
        if token in self.deadlines and not (wrong_id or wrong_time or effect in self.seen):
            self.seen.add(effect)
            self.expected = [effect]

    @step(seconds=(0.7, 2.8))
    def wait(self, seconds):
        self.rig.advance(seconds)
        for token in sorted(self.deadlines, key=self.deadlines.get):
            if self.deadlines[token] <= self.rig.now:
                del self.deadlines[token]
                self.expected.append(QueryFinished(token))

    def check(self):
        assert self.rig.emitted(QueryAcked | QueryAnswered | QueryFinished) == self.expected
        self.expected = []
        self.rig.drain_queues()
        self.rig.forget()


test_query_takes_one_ack_and_one_response_per_member = model_test(Replies, runs=30, steps=40)


@given_choices(60, seed=range(256), chunk=(1, 2, 3), joining=BOTH, replay=BOTH, clock=(9, 9, 2**40))
def test_merging_in_chunks_equals_merging_at_once(seed, chunk, joining, replay, clock):
    rng, names = Random(seed), [f"n{number}" for number in range(1, 8)]
    rows = tuple(row(name, rng.randint(1, 2), rng.choice(list(MemberState))) for name in names)
    times = {name: clock - rng.randint(2, 5) for name in names}
    events = [past(clock - age, *"ab"[: rng.randint(1, 2)]) for age in (3, 2, 1)]
    serf = state(clock, times, rng.sample(names, 4), clock, events, 4)
    remote = PushPull(joining, rows, encode_serf(serf))

    def outcome(chunks):
        rig = Rig(LAN, members=names[:5])
        rig.fail("n1")
        for each in chunks:
            rig.node.merge_remote_state(each, initiated=True, replay=replay, now=rig.now)
        return rig.node.own_state(join=False), rig.told(), rig.events()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(chunked_merge, "ROWS", chunk)
        patch.setattr(chunked_merge, "ENTRIES", chunk)
        assert outcome(chunked_merge.split_into_chunks(remote, serf, (0, 0, 0), joining=joining)) == outcome(
            [remote]
        )


@given_choices(40, has_seen_event=BOTH, listed=("this run", "previous run", "left"), initiated=BOTH)
def test_restart_without_a_snapshot_skips_the_events_of_the_previous_run(has_seen_event, listed, initiated):
    rig, me = Rig(), LocalMember(ME, host(ME), PORT, incarnation=5)
    rig.node = SerfNode(SerfConfig(swim=LAN.swim, skip_old_events=True), me, rng=Random(1), now=rig.now)
    rig.merge(state(event_ltime=2, events=[past(1, "old")]), row("n1"), initiated=initiated)
    if has_seen_event:
        rig.say(UserEvent(2, "live"))
    remote = state(left=[ME] if listed == "left" else [], event_ltime=4, events=[past(3, "missed")])
    rig.merge(remote, row(ME, 4 if listed == "previous run" else 5), initiated=initiated)
    assert "old" not in rig.events()
    assert ("missed" in rig.events()) == (has_seen_event or listed == "this run")


@given_choices(20, name=("n2", "unknown", ME), sender=("n1", "n9"))
def test_member_votes_on_any_name_except_its_own(name, sender):
    rig = rig_of("n1", "n2", config=LAN)
    rig.say(Query(5, 7, host(sender), PORT, sender, (), 0, 0, 10**9, "_serf_conflict", name.encode()))
    votes = [decode_conflict_response(each.payload) for each in rig.sent(QueryResponse)]
    expected = {"n2": [(host("n2"), PORT)], "unknown": [(b"", 0)], ME: []}[name]
    assert votes == (expected if sender == "n1" else [])
    assert not rig.emitted(QueryReceived)


@given_choices(20, count=range(3, 8), first=(1, 510))
def test_push_pull_carries_the_newest_mebibyte_of_events(count, first):
    events, times = UserEvents(LAN, lambda _: None), list(range(first, first + count))
    for time in times:
        events.receive(UserEvent(time, "a", bytes(250_000)))
    assert sorted(slot.ltime for slot in events.history()) == times[-4:]
