"""A node accepts exactly what is within its limits, and a full table gives up the right entry."""

from itertools import product
from math import inf

from msgspec.structs import replace

from gossip.serf.config import SerfConfig
from gossip.serf.recent_intents import RecentIntents
from gossip.wire.serf_messages import JoinIntent, LeaveIntent, UserEvent
from tests.unit.properties.member_list import Subscriber
from tests.unit.properties.models import BOTH, PROFILES, given_choices, model_test, step
from tests.unit.serf.harness import ME, UNKNOWN_PEER, Rig, address_of, alive, query, state

LAN = SerfConfig(swim=PROFILES["lan"])
VERSIONS = [
    bytes((1, high, now, low, 5, serf)) for high, now, low, serf in product((2, 5), (2, 3), (2, 5), (4, 5))
]


def are_compatible(versions):
    pairs = product(versions, repeat=2)
    return all(one[0] <= other[2] <= one[1] and one[3] <= other[5] <= one[4] for one, other in pairs)


class FullTable:
    @step(size=(3, 4))
    def __init__(self, size):
        self.rig = Rig(SerfConfig(swim=replace(LAN.swim, max_members=size)))
        self.size, self.subscriber, self.incarnation = size, Subscriber(), 1
        self.versions, self.heard, self.died_at = {ME: alive(ME).versions}, {ME}, {}

    @step(4, name=[f"n{number}" for number in range(1, 9)], versions=VERSIONS, is_direct=BOTH, after=(1, 20))
    def alive(self, name, versions, is_direct, after):
        self.rig.now += after
        self.incarnation += 1
        source = address_of(name) if is_direct else UNKNOWN_PEER
        self.rig.hear(alive(name, self.incarnation, versions=versions), source=source)
        if not are_compatible((self.versions | {name: versions}).values()):
            return
        if name not in self.versions and len(self.versions) == self.size:
            spare = [each for each in self.versions if self.died_at.get(each, inf) + 30 < self.rig.now]
            spare += [each for each in self.versions if each not in self.heard]
            if not spare:
                return
            del self.versions[spare[0]]
            self.heard.discard(spare[0])
        self.versions[name] = versions
        self.died_at.pop(name, None)
        if is_direct:
            self.heard.add(name)

    @step(position=(1, 2, 3), is_dead=BOTH)
    def accuse(self, position, is_dead):
        for name in list(self.versions)[position : position + 1]:
            self.rig.suspect(name, self.incarnation)
            if is_dead:
                self.rig.fail(name, self.incarnation)
                self.died_at.setdefault(name, self.rig.now)

    def check(self):
        node = self.rig.node
        assert {row.name: row.versions for row in node.swim.rows()} == self.versions
        assert len(node.members()) <= 2 * self.size
        self.subscriber.follow(node.effects())
        self.subscriber.check(node)


test_table_admits_only_compatible_members_and_evicts_only_spare_ones = model_test(
    FullTable, runs=25, steps=60
)


@given_choices(30, excess=(-1, 0, 1), path=("gossip", "push/pull", "join"))
def test_clocks_advance_up_to_their_limit(excess, path):
    rig = Rig(LAN)
    time = {"gossip": 2**32 + 1, "push/pull": 2**32, "join": 2**63}[path] + excess
    if path == "gossip":
        rig.say(JoinIntent(time, "n1"), UserEvent(time, "a"), query(time))
    else:
        rig.merge(
            state(time + 1, event_ltime=time + 1, query_ltime=time + 1), initiated=True, join=path == "join"
        )
    assert rig.node.clocks == (time if excess <= 0 else 0,) * 3


@given_choices(30, name=("n" * 512, "é" * 256, "é" * 256 + "n"), meta_size=(0, 512, 513))
def test_name_and_tags_may_have_512_bytes(name, meta_size):
    rig = Rig(LAN)
    rig.hear(alive(name, meta=bytes(meta_size)))
    assert bool(rig.node.member(name)) == (len(name.encode()) <= 512 and meta_size <= 512)


class EarlyIntents:
    @step(limit=(2, 3))
    def __init__(self, limit):
        self.buffer, self.limit, self.now, self.stored = RecentIntents(limit, 5), limit, 0, []

    @step(name="abcd", time=range(1, 5), is_join=BOTH)
    def receive(self, name, time, is_join):
        self.now += 1
        self.buffer.expire(self.now)
        self.stored = [(each, rank, at) for each, rank, at in self.stored if self.now - at <= 5]
        is_new = all((time, is_join) > rank for each, rank, _ in self.stored if each == name)
        assert self.buffer.offer((JoinIntent if is_join else LeaveIntent)(time, name), self.now) == is_new
        if is_new:
            others = [entry for entry in self.stored if entry[0] != name]
            self.stored = [*others, (name, (time, is_join), self.now)][-self.limit :]

    def check(self):
        assert len(self.buffer) == len(self.stored)


test_newest_intents_about_unknown_members_are_kept = model_test(EarlyIntents, runs=10, steps=100)
