"""A node sends its own news directly, load balancers first, within a rate limit."""

from itertools import combinations_with_replacement

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.serf.config import SerfConfig
from gossip.serf.direct import RESERVE_PER_BALANCER
from gossip.serf.queries import QueryRequest
from gossip.serf.tags import DRAIN_VERSION
from gossip.swim.config import DIRECT_RATE, SwimConfig
from gossip.swim.effects import SendPacket
from gossip.swim.fast_gossip import REPAIR_FANOUT
from gossip.wire.messages import Alive, Dead
from gossip.wire.serf_messages import JoinIntent, LeaveIntent, UserEvent
from tests.unit.properties.strategies import PARTS
from tests.unit.serf.harness import ME, Rig, address_of, host, query

MAX_RECIPIENTS = SwimConfig().max_recipients
BALANCERS = ["n1", "n2"]
LIVE_PEERS = [*BALANCERS, "n4"]


def rig_with(peers: int, rate: int = DIRECT_RATE) -> Rig:
    """Return a node that knows a gossip-lb (n1), a script-driven load balancer (n2) and a failed one (n3).

    The node has just started, so it sends no rounds: each packet is a direct send.
    """
    config = SerfConfig(swim=SwimConfig(fast_gossip_rate=2, direct_rate=rate))
    rig = Rig(config, members=[f"n{number}" for number in range(1, peers + 1)], tags={"role": "lb"})
    rig.retag("n1", **{DRAIN_VERSION: "3"})
    rig.retag("n2", role="lb")
    rig.retag("n3", **{DRAIN_VERSION: "3"})
    rig.fail("n3", 2)
    rig.forget()
    return rig


def recipients(rig: Rig) -> list[str]:
    names = [rig.node.swim.table.name_at[packet.to] for packet in rig.emitted(SendPacket)]
    rig.forget()
    return names


def send_event(rig: Rig) -> None:
    rig.node.user_event("deploy", b"", coalesce=False, now=rig.now)


@pytest.mark.parametrize(
    ("command", "kind"),
    [
        (send_event, UserEvent),
        (lambda rig: rig.node.set_tags({"svc.web": "80"}, rig.now), Alive),
        (lambda rig: rig.node.move(host("n77"), rig.now), Alive),
        (lambda rig: rig.node.begin_leave(rig.now), LeaveIntent),
        (lambda rig: rig.node.finish_leave(rig.now), Dead),
    ],
)
def test_own_news_goes_to_all_live_peers_and_to_load_balancers_first(command, kind):
    rig = rig_with(4)
    command(rig)
    assert len(rig.sent(kind)) == len(LIVE_PEERS)
    assert recipients(rig) == LIVE_PEERS


def test_directly_sent_event_is_still_gossiped():
    rig = rig_with(4)
    send_event(rig)
    assert rig.sent(UserEvent)[0] in rig.queued()


def test_unchanged_tags_are_not_sent():
    rig = rig_with(4)
    rig.node.set_tags({"role": "lb"}, rig.now)
    assert recipients(rig) == []


def test_join_goes_to_the_load_balancers_once_when_a_seed_knows_other_members():
    rig = rig_with(4)
    seeds = tuple(address_of(name) for name in ("n7", "n8", "n9"))
    attempt = rig.node.join(["seeds"])
    rig.node.seeds_resolved(attempt, {"seeds": seeds}, (), rig.now)
    for seed, met_others, expected in zip(seeds, (False, True, True), ([], BALANCERS, []), strict=True):
        rig.node.contact_ended(attempt, seed, "", met_others=met_others, now=rig.now)
        assert recipients(rig) == expected


@pytest.mark.parametrize(
    ("filters", "names", "expected"),
    [
        ({"nodes": ("n1", "n3", "n4", "unknown")}, [], ["n1"]),
        ({"tags": {DRAIN_VERSION: "."}}, [], BALANCERS),
        ({"tags": {DRAIN_VERSION: "."}}, ["n4", "n2"], ["n4", "n2", "n1"]),
        ({"tags": {"role": "backend"}}, [], []),
        ({}, [], []),
    ],
)
def test_query_goes_directly_to_the_load_balancers_that_it_selects(filters, names, expected):
    rig = rig_with(4)
    rig.node.query(QueryRequest(name="question", wants_acks=False, **filters), rig.now, names)
    assert recipients(rig) == expected


@pytest.mark.parametrize("role", ["lb", "backend"])
def test_large_cluster_gets_a_limited_number_of_datagrams(role):
    rig = rig_with(MAX_RECIPIENTS + 20)
    for number in range(4, MAX_RECIPIENTS + 20):
        rig.retag(f"n{number}", role=role)
    send_event(rig)
    names = recipients(rig)
    assert names[:2] == BALANCERS
    assert len(set(names)) == len(names) == MAX_RECIPIENTS


@pytest.mark.parametrize(("spare", "others"), [(-1, 0), (0, 0), (1, 1), (5, 4)])
def test_other_members_get_only_the_tokens_beyond_the_reserve(spare, others):
    rig = rig_with(7, rate=(RESERVE_PER_BALANCER + 1) * len(BALANCERS) + spare)
    send_event(rig)
    assert len(recipients(rig)) == len(BALANCERS) + others


def test_burst_stops_for_other_members_before_load_balancers_and_recovers():
    rig = rig_with(4, rate=RESERVE_PER_BALANCER * len(BALANCERS) + 6)
    sent = []
    for _ in range(35):
        send_event(rig)
        sent.append(recipients(rig))
    assert sent == [LIVE_PEERS] * 2 + [BALANCERS] * 32 + [[]]
    rig.now += 0.99
    send_event(rig)
    assert recipients(rig)[:3] == LIVE_PEERS


def test_news_about_other_members_and_refutations_are_left_to_gossip():
    rig = rig_with(4)
    rig.retag("n4", role="backend")
    rig.suspect("n4", 2)
    rig.fail("n4", 2)
    rig.suspect(ME)
    rig.say(UserEvent(5, "deploy", b"", False), query(5), JoinIntent(5, "n2"), LeaveIntent(9, ME))
    assert recipients(rig) == []


def round_size(change, peers=31, rate=DIRECT_RATE):
    """Return how many members get `change` at once from a node in a quiet cluster."""
    swim = SwimConfig(fast_gossip_rate=2, direct_rate=rate, probe_interval=1e6)
    rig = Rig(SerfConfig(swim=swim), members=[f"n{number}" for number in range(1, peers + 1)])
    rig.suspect("n2")
    rig.advance(20.0)
    rig.forget()
    change(rig)
    return len(recipients(rig))


@pytest.mark.parametrize(
    "change", [lambda rig: rig.say(UserEvent(5, "deploy", b"", False)), lambda rig: rig.retag("n1", a="b")]
)
def test_news_that_all_members_get_directly_is_forwarded_in_a_repair_round(change):
    assert round_size(change, peers=MAX_RECIPIENTS) == REPAIR_FANOUT
    assert round_size(change, peers=MAX_RECIPIENTS + 1) == 8
    assert round_size(change, rate=0) == 7


@pytest.mark.parametrize(
    "change",
    [
        lambda rig: rig.suspect("n1"),
        lambda rig: rig.fail("n1"),
        pytest.param(lambda rig: rig.suspect(ME), id="own refutation"),
        pytest.param(lambda rig: rig.retag("n2"), id="refutation"),
        lambda rig: rig.say(JoinIntent(5, "n1"), UserEvent(5, "deploy", b"", False)),
        lambda rig: rig.say(LeaveIntent(5, "n1")),
        lambda rig: rig.say(query(5)),
    ],
)
def test_other_news_is_forwarded_in_a_full_round(change):
    assert round_size(change) == 7


@given(st.lists(st.lists(PARTS, max_size=3), max_size=8))
def test_no_datagram_from_a_peer_causes_a_direct_send(datagrams):
    """A node that may send hundreds of datagrams directly sends the same packets as one that may send one."""
    high_rate, low_rate = rig_with(4), rig_with(4, rate=1)
    for rig in (high_rate, low_rate):
        for parts in datagrams:
            rig.node.receive_packet(parts, address_of("n1"), rig.now)
            rig.advance(0.6)
    assert high_rate.emitted(SendPacket) == low_rate.emitted(SendPacket)


@given(
    st.integers(1, 200), st.lists(st.tuples(st.sampled_from([0.0, 0.01, 0.1]), st.integers(1, 8)), max_size=9)
)
def test_direct_sends_stay_within_the_rate_in_every_period(rate, bursts):
    rig = rig_with(20, rate)
    times, counts = [], []
    for pause, events in bursts:
        rig.now += pause
        for _ in range(events):
            send_event(rig)
        times.append(rig.now)
        counts.append(len(recipients(rig)))
    for first, last in combinations_with_replacement(range(len(times)), 2):
        assert sum(counts[first : last + 1]) <= rate * (1 + times[last] - times[first]) + 1e-6


def test_leaving_load_balancer_still_gets_queries_directly():
    """It sends requests until it has left, so a host that stops at the same time must reach it."""
    rig = rig_with(4)
    rig.say(LeaveIntent(5, "n1"))
    rig.node.query(QueryRequest(name="question", wants_acks=False, nodes=("n1",)), rig.now)
    assert recipients(rig) == ["n1"]
