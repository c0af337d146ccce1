"""After each message and each timer, a node's members and broadcasts are those of `membership_model`."""

from math import inf

from msgspec.structs import replace

from gossip.serf.config import SerfConfig
from gossip.serf.tags import encode_tags
from gossip.swim.effects import NameConflict, SendPacket
from gossip.wire.address import Address
from gossip.wire.codec import decode, encode
from gossip.wire.messages import Ack, Dead, MemberState, MessageType, Suspect
from gossip.wire.serf_messages import JoinIntent, LeaveIntent
from tests.unit.properties.member_list import Subscriber
from tests.unit.properties.membership_model import GONE, MembershipModel
from tests.unit.properties.models import BOTH, PROFILES, RARELY, given_choices, model_test, step
from tests.unit.serf.harness import ME, PORT, Rig, address_of, alive, host, state
from tests.unit.swim.harness import row

NAMES = ("n1", "n1", "n1", "n1", "n2", "n2", ME)
AHEAD = (-1, 0, 0, 1, 1, 3)
"""How far a message's incarnation or Lamport time is ahead of the known one."""
REAP_AFTER = {"failed": 40.0, "left": 25.0}
REAP_INTERVAL = 5.0


class Membership:
    """All pings are acked, so only the steps make a member suspect."""

    @step(profile=PROFILES, bystanders=(0, 1, 2, 4, 10))
    def __init__(self, profile, bystanders):
        # The rules are the same if departures are forgotten sooner, and the runs are shorter.
        self.config = replace(PROFILES[profile], gossip_to_the_dead=8.0)
        timeouts = {"reconnect_timeout": REAP_AFTER["failed"], "tombstone_timeout": REAP_AFTER["left"]}
        self.rig = Rig(
            SerfConfig(
                swim=self.config,
                reap_interval=REAP_INTERVAL,
                recent_intent_timeout=inf,
                disable_coordinates=True,
                **timeouts,
            )
        )
        self.rig.drain_queues()
        self.node, self.subscriber = self.rig.node, Subscriber()
        self.model = MembershipModel(self.config, encode_tags({}), self.rig.now)
        for number in range(bystanders):
            self.alive(f"n{10 + number}", 1, {})
            self.check()

    def incarnation(self, name, ahead):
        record = self.model.records.get(name)
        _, last = self.model.departures.get(name, (None, 0))
        return max(1, (record.incarnation if record else last) + ahead)

    def time(self, name, ahead):
        entry = self.model.entries.get(name)
        return max(1, (entry.time if entry else 2) + ahead)

    @step(4, name=NAMES, ahead=AHEAD, tags=({}, {"role": "lb"}))
    def alive(self, name, ahead, tags):
        message = alive(name, self.incarnation(name, ahead), meta=encode_tags(tags))
        self.rig.hear(message)
        self.model.alive(message)

    @step(4, name=NAMES, ahead=AHEAD, reporter=("n10", "n11", "n12", "n13", ""))
    def suspect(self, name, ahead, reporter):
        message = Suspect(self.incarnation(name, ahead), name, reporter)
        self.rig.hear(message)
        self.model.suspect(message)

    @step(2, name=NAMES, ahead=AHEAD, has_left=RARELY)
    def dead(self, name, ahead, has_left):
        message = Dead(self.incarnation(name, ahead), name, name if has_left else "n10")
        self.rig.hear(message)
        self.model.dead(message)

    @step(2, name=NAMES, ahead=AHEAD)
    def join_intent(self, name, ahead):
        intent = JoinIntent(self.time(name, ahead), name)
        self.rig.say(intent)
        if self.model.intent(intent):
            self.model.gossip["intent"] = intent

    @step(2, name=NAMES, ahead=AHEAD, prune=RARELY)
    def leave_intent(self, name, ahead, prune):
        intent = LeaveIntent(self.time(name, ahead), name, prune)
        self.rig.say(intent)
        if self.model.intent(intent):
            self.model.gossip["intent"] = intent

    @step(0.5, name=("n1", "n2"), prune=BOTH)
    def force_leave(self, name, prune):
        intent = LeaveIntent(self.model.clock, name, prune)
        self.node.force_leave(name, prune=prune, now=self.rig.now)
        self.model.intent(intent)
        if self.node.count_alive() > 1:
            self.model.gossip["intent"] = intent

    @step(0.5, tags=({}, {"a": "1"}))
    def set_tags(self, tags):
        self.node.set_tags(tags, self.rig.now)
        me = self.model.records[ME]
        me.incarnation, me.meta = me.incarnation + 1, encode_tags(tags)
        self.model.gossip[ME] = alive(ME, me.incarnation, meta=me.meta)

    @step(3, name=NAMES, ahead=AHEAD, listed=MemberState.__members__, time_ahead=AHEAD, has_left=RARELY)
    def push_pull(self, name, ahead, listed, time_ahead, has_left):
        incarnation, time = self.incarnation(name, ahead), self.time(name, time_ahead)
        serf = state(incarnation, {name: time}, [name] if has_left else [])
        self.rig.merge(serf, row(name, incarnation, MemberState[listed]))
        self.model.witness(serf.ltime - 1)
        if listed == "ALIVE":
            self.model.alive(alive(name, incarnation))
        elif listed == "LEFT":
            self.model.dead(Dead(incarnation, name, name))
        else:
            self.model.suspect(Suspect(incarnation, name, ""))
        if not has_left:
            self.model.status_time(name, time)
        elif name == ME or listed in ("ALIVE", "SUSPECT"):
            self.model.intent(LeaveIntent(time + 1, name))
        else:
            self.model.listed_as_left(name, time)

    @step(2, seconds=(0.31, 1.13, 4.07, 6.01, 13.03, 27.01))
    def wait(self, seconds):
        end = self.rig.now + seconds
        while self.rig.now < end:
            expiries = (record.dies_at + 1e-6 for record in self.model.records.values())
            self.rig.now = max(self.rig.now, min(end, self.node.next_deadline(), *expiries))
            self.node.handle_timeout(self.rig.now)
            self.model.advance_to(self.rig.now)
            self.follow_removals()
            self.check_broadcasts()

    def follow_removals(self):
        """Removals happen in rounds, so the rules give only the earliest and the latest time."""
        model = self.model
        for name, record in list(model.records.items()):
            age = model.now - record.since if record.state in GONE else 0
            if name in self.node.swim.table.by_name:
                assert age <= self.config.gossip_to_the_dead + 30 * self.config.probe_interval
            else:
                assert age >= self.config.gossip_to_the_dead
                del model.records[name]
        for name, entry in list(model.entries.items()):
            overdue = model.now - entry.since - REAP_AFTER.get(entry.status, inf)
            if self.node.member(name):
                assert overdue <= REAP_INTERVAL + 1e-6
                continue
            assert overdue >= 0
            del model.entries[name]
            if entry.status == "failed":
                model.lost.add(name)

    def check_broadcasts(self):
        emitted = list(self.rig.effects())
        self.subscriber.follow(emitted)
        queued = [*map(decode, self.node.swim.queue.take(1396, 1)), *self.rig.queued()]
        expected = set(self.model.gossip.values())
        if set(queued) != expected:  # in a tiny cluster, fast gossip can use up all transmissions at once
            queued += expected.intersection(self.rig.sent(object))
        assert set(queued) == expected
        self.rig.forget()
        if queued:
            self.model.gossip.clear()
            self.rig.drain_queues()
        for ping, to in pings_in(emitted):
            self.rig.hear(Ack(ping.seq), source=to)

    def check(self):
        self.check_broadcasts()
        self.subscriber.check(self.node)
        model, sent = self.model, self.node.own_state(join=False)
        records = {each.name: (each.state.name.lower(), each.incarnation, each.meta) for each in sent.nodes}
        assert records == {
            name: (each.state, each.incarnation, each.meta) for name, each in model.records.items()
        }
        entries = {each.name: (each.status.name.lower(), each.status_ltime) for each in self.node.members()}
        assert entries == {name: (each.status, each.time) for name, each in model.entries.items()}
        assert set(self.node.swim.table.name_at.values()) == records.keys() - {ME}
        assert (sent.serf.ltime, self.node.rejected) == (model.clock, 0)
        for name, entry in model.entries.items():
            is_leaving = entry.status == "leaving" and not entry.is_second_hand
            assert (name in sent.serf.left_members) == (is_leaving or entry.status == "left")
            assert sent.serf.status_ltimes[name] == entry.time - is_leaving
        failed = {name for name, entry in model.entries.items() if entry.status == "failed"}
        assert {peer.name for peer in self.node.saved_state().failed} == failed | model.lost


test_members_and_broadcasts_follow_the_rules = model_test(Membership, runs=150, steps=70)


def pings_in(emitted):
    packets = (each for each in emitted if isinstance(each, SendPacket))
    return [(decode(part), each.to) for each in packets for part in each.parts if part[0] == MessageType.PING]


@given_choices(
    150,
    profile=PROFILES,
    owner=("alive", "failed", "left"),
    owner_acks=("none", "none", "first", "last"),
    claimant_acks=(True, True, False),
    place=(("n2", PORT), ("n1", PORT + 1)),
    incarnation=(1, 5, 6),
    by_push_pull=BOTH,
    is_reused=BOTH,
)
def test_name_moves_exactly_if_only_the_new_address_responds(
    profile, owner, owner_acks, claimant_acks, place, incarnation, by_push_pull, is_reused
):
    rig, subscriber = Rig(SerfConfig(swim=PROFILES[profile])), Subscriber()
    rig.quiet()
    rig.hear(alive("n1", 5))
    if owner != "alive":
        rig.hear(Dead(5, "n1", "n1" if owner == "left" else "n9"))
    if is_reused:
        rig.hear(alive("n3", addr=host("n1")))
    subscriber.follow(rig.node.effects())
    machine, port = place
    old, new = address_of("n1"), Address(address_of(machine).host, port)
    if by_push_pull:
        rig.merge(None, row("n1", incarnation, addr=host(machine), port=port))
    else:
        rig.hear(alive("n1", incarnation, addr=host(machine), port=port))
    pings = 5 if owner == "alive" else 3
    acked = {"none": None, "first": 0, "last": pings - 1}[owner_acks]
    conflicts = []
    for number in range(pings + 1):
        assert rig.member("n1").address == old
        responds = {old: number == acked, new: claimant_acks}
        for ping, to in pings_in(rig.effects()):
            if responds[to]:
                rig.hear(Ack(ping.seq), source=to)
        rig.forget()
        rig.advance(PROFILES[profile].probe_timeout / 2 + 1e-6)
        subscriber.follow(rig.effects())
        subscriber.check(rig.node)
        if conflicts := rig.emitted(NameConflict):
            break
    moves = claimant_acks and acked is None
    assert conflicts == ([NameConflict("n1", old, new)] if claimant_acks and not moves else [])
    address = new if moves else old
    assert (rig.member("n1").address, rig.status("n1").name.lower()) == (address, "alive" if moves else owner)
    assert rig.node.swim.table.name_at == {address: "n1"} | ({old: "n3"} if is_reused else {})


@given_choices(12, departures=(99, 100, 101, 105), tags=({}, {"role": "lb"}, {"hold.a": ""}), returns=BOTH)
def test_notable_members_are_the_present_the_latest_departures_and_the_special(departures, tags, returns):
    names = [f"n{number}" for number in range(100, 100 + departures)]
    rig = Rig(SerfConfig(swim=PROFILES["lan"]), members=["n1", *names])
    rig.retag(names[0], **tags)
    for name in names:
        rig.fail(name, 2)
    expected = {ME, "n1", *names[-100:], *(names[:1] if tags else ())}
    if returns:
        for name in names[:2]:
            rig.retag(name, 3)
            expected.add(name)
    assert {member.name for member in rig.node.notable_members()} == expected


@given_choices(60, reporter=("n2", "n9"), kind=(Suspect, Dead), incarnation=(1, 2, 3), has_left=BOTH)
def test_accuser_of_a_member_that_has_left_gets_the_leave(reporter, kind, incarnation, has_left):
    rig = Rig(SerfConfig(swim=PROFILES["lan"]), members=["n1", "n2"])
    rig.hear(Dead(2, "n1", "n1" if has_left else "n8"))
    rig.forget()
    rig.hear(kind(incarnation, "n1", reporter))
    reply = SendPacket(address_of("n2"), (encode(Dead(2, "n1", "n1")),), crc=True)
    is_due = has_left and reporter == "n2" and incarnation <= 2
    assert rig.emitted(SendPacket) == ([reply] if is_due else [])
