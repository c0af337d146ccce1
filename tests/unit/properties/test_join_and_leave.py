"""A node joins, looks for missing members, sends its own news and leaves as documented."""

import pytest
from msgspec.structs import replace

from gossip.serf.config import SerfConfig
from gossip.serf.effects import ContactSeed, JoinEnded, LeaveAnnounced, LeaveFinished, ResolveSeeds
from gossip.serf.members import MemberStatus
from gossip.swim.effects import OpenPushPull, SendPacket
from gossip.wire.messages import Ack, Alive, Dead, Ping, Suspect
from gossip.wire.serf_messages import JoinIntent, LeaveIntent
from tests.unit.properties.models import BOTH, PROFILES, given_choices
from tests.unit.serf.harness import ME, Rig, address_of, alive, host, rig_of, state

LAN = SerfConfig(swim=PROFILES["lan"])


def names(count):
    return [f"n{number + 1}" for number in range(count)]


def seconds_until(rig, kind):
    start = rig.now
    while not rig.emitted(kind):
        assert rig.node.next_deadline() < start + 60, f"no {kind.__name__}"
        rig.advance(rig.node.next_deadline() - rig.now)
    return rig.now - start


def answer_seeds(rig, addresses, responding=()):
    """Carry out the node's lookups and contacts, and return all its effects."""
    effects = rig.node.effects()
    for effect in effects:
        if isinstance(effect, ResolveSeeds):
            rig.node.seeds_resolved(effect.attempt, dict.fromkeys(effect.seeds, addresses), [], rig.now)
        elif isinstance(effect, ContactSeed):
            error = "" if effect.to in responding else "refused"
            rig.node.contact_ended(effect.attempt, effect.to, error, met_others=not error, now=rig.now)
        effects.extend(rig.node.effects())
    return effects


@given_choices(40, count=(0, 1, 3, 8, 9, 20), failing=(0, 1, 9), replay=BOTH)
def test_join_contacts_each_address_once_and_announces_one_intent(count, failing, replay):
    rig, addresses = rig_of(config=LAN), tuple(map(address_of, names(count)))
    attempt = rig.node.join(["one", "same"], replay=replay)
    _, *contacts, end = answer_seeds(rig, addresses, addresses[failing:])
    assert contacts == [ContactSeed(attempt, to, replay) for to in addresses]
    reached = len(addresses[failing:])
    assert end == JoinEnded(attempt, reached, ("refused",) * (count - reached), reached)
    assert rig.queued() == ([JoinIntent(1, ME)] if reached else [])
    assert rig.node.seeds.names() == (("one", "same") if reached else ())


@given_choices(30, max_attempts=(0, 1, 3), leaves=BOTH)
def test_retry_join_repeats_until_its_limit_or_a_leave(max_attempts, leaves):
    rig, ends = rig_of(config=LAN), []
    rig.node.keep_joining(["seed"], interval=2.0, max_attempts=max_attempts, now=rig.now)
    if leaves:
        rig.node.begin_leave(rig.now)
    for _ in range(12):
        ends += [
            each.gave_up for each in answer_seeds(rig, (address_of("n1"),)) if isinstance(each, JoinEnded)
        ]
        rig.advance(1.0)
    expected = [False] * max_attempts + [True] if max_attempts else [False] * 6
    assert ends == (expected[:1] if leaves else expected)


@given_choices(
    40,
    count=(1, 2, 7),
    fate=("fail", "leave"),
    after=(0, 100, 310),
    seed=range(256),
    leaves=(False, False, True),
)
def test_lone_node_keeps_looking_for_its_seeds_and_failed_members(count, fate, after, seed, leaves):
    rig = Rig(replace(LAN, reconnect_timeout=200.0), members=names(count), seed=seed)
    rig.quiet()
    rig.node.remember_seeds(["configured"])
    rig.node.remember_seeds(["cached"], "cached")
    for name in names(count):
        getattr(rig, fate)(name)
    if leaves:
        rig.node.begin_leave(rig.now)
    rig.now += after
    rig.advance(8)
    answer_seeds(rig, ())
    rig.advance(23)
    missing = set(names(count)) if fate == "fail" and not leaves else set()
    assert set(rig.emitted(OpenPushPull)) == {OpenPushPull(address_of(name), name, True) for name in missing}
    assert len(rig.emitted(OpenPushPull)) <= 10 * min(count, 3)
    assert [each.seeds for each in rig.emitted(ResolveSeeds)] == ([] if leaves else [("configured",)])
    pings = {ping.node: ping for ping in rig.sent(Ping)}
    assert pings.keys() == (missing if after < 300 else set())
    assert set(rig.sent(Suspect)) == {Suspect(1, name, ME) for name in pings}
    rig.forget()
    rig.hear(*(Ack(ping.seq) for ping in pings.values()))
    assert len(rig.emitted(OpenPushPull)) == min(2, len(pings))


@given_choices(
    60,
    profile=PROFILES,
    peers=(0, 1, 4, 5),
    drain=(0, 20),
    accusation=(Suspect(1, ME, "n1"), Dead(1, ME, "n1"), alive(ME, 9)),
)
def test_leave_sends_the_intent_first_and_is_never_refuted(profile, peers, drain, accusation):
    config = SerfConfig(swim=replace(PROFILES[profile], max_recipients=4))
    rig = rig_of(*names(peers), config=config)
    rig.node.begin_leave(rig.now)
    took = seconds_until(rig, LeaveAnnounced)
    if peers <= 4:
        assert took == pytest.approx(config.swim.gossip_interval / 4 if peers else 0)
    assert took < config.broadcast_timeout
    rig.node.announce_join(rig.now)
    rig.say(LeaveIntent(1, ME))
    rig.advance(drain)
    assert set(rig.sent(object)) == ({LeaveIntent(1, ME)} if peers else set())
    assert rig.node.status is rig.status(ME) is MemberStatus.LEAVING
    rig.node.finish_leave(rig.now)
    rig.hear(accusation)
    took = seconds_until(rig, LeaveFinished)
    if peers:
        assert config.leave_propagate_delay <= took < config.broadcast_timeout
        assert set(rig.sent(Alive | Dead | JoinIntent)) == {Dead(1, ME, ME)}
    rig.advance(20)
    assert rig.node.status is rig.status(ME) is MemberStatus.LEFT
    assert rig.emitted(LeaveAnnounced | LeaveFinished) == [LeaveAnnounced(), LeaveFinished()]


@given_choices(40, is_second_hand=BOTH, end=(JoinIntent(9, "n1"), Dead(1, "n1", "n1")), age=(0, 299, 316))
def test_early_leave_intent_applies_for_five_minutes_and_is_repeated_to_its_member(is_second_hand, end, age):
    rig = rig_of(config=LAN)
    rig.say(LeaveIntent(5, "n1"))
    rig.advance(age)
    rig.meet("n1")
    rig.drain_queues()
    if is_second_hand:
        rig.merge(state(statuses={"n1": 7}))
    rig.advance(31)
    (rig.hear if isinstance(end, Dead) else rig.say)(end)
    rig.advance(31)
    repeats = [LeaveIntent(8, "n1")] * 3 if is_second_hand else [LeaveIntent(5, "n1")] * 2
    assert rig.sent(LeaveIntent) == (repeats if age < 300 else [])


@given_choices(50, peers=(3, 5, 9), news=("tags", "event", "leave", "move"), seed=range(256))
def test_own_news_goes_directly_to_live_members_and_first_to_load_balancers(peers, news, seed):
    rig = Rig(SerfConfig(swim=replace(LAN.swim, max_recipients=4)), members=names(peers), seed=seed)
    rig.retag("n1", role="lb")
    rig.fail("n1", 2)
    rig.retag("n2", lb_drain="1")
    rig.retag("n3", role="lb")
    rig.say(LeaveIntent(1, "n3"))
    match news:
        case "tags":
            rig.node.set_tags({"a": "1"}, rig.now)
        case "event":
            rig.node.user_event("a", b"", coalesce=False, now=rig.now)
        case "leave":
            rig.node.begin_leave(rig.now)
        case "move":
            rig.node.move(host("n77"), rig.now)
    recipients = [packet.to for packet in rig.emitted(SendPacket)]
    assert set(recipients[:2]) == {address_of("n2"), address_of("n3")}
    assert len(set(recipients) - {address_of("n1"), address_of(ME)}) == len(recipients) == min(4, peers - 1)
