"""A server gets the weight, or the share of its backend's requests, that its member advertises."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.drain.weights import Weight
from gossip.serf.members import MemberStatus
from lb.policy.plan import INVALID_WEIGHT, MemberFact, PlanConfig, Rejection, RejectionKind, plan_members
from lb.policy.shares import haproxy_weights

SHARES = st.integers(1, 10_000).map(lambda hundredths: Weight(hundredths / 100, is_share=True))
BACKENDS = st.lists(st.integers(0, 256).map(Weight) | SHARES, max_size=8)
WEB = {"svc.web": "80"}


def planned(*members):
    facts = [MemberFact(f"m{n:02}", MemberStatus.ALIVE, f"10.0.0.{n + 1}", t) for n, t in enumerate(members)]
    return plan_members(facts, PlanConfig(weight_tag="w"))


def weights(*members):
    return [server.weight for server in planned(*members).plan.servers]


@given(SHARES, st.integers(1, 60))
def test_no_other_weights_are_noticeably_closer_to_the_share(share, peers):
    canary, *others = haproxy_weights([share, *[Weight(100)] * peers])
    target = share.value / 100

    def error(weight, peer_weight):
        return abs(weight / (weight + peers * peer_weight) - target)

    def candidates(peer_weight):
        below = int(min(peers * peer_weight * target / max(1 - target, 1e-9), 255))
        return max(below, 1), below + 1

    best = min(error(weight, peer) for peer in range(1, 257) for weight in candidates(peer))
    assert len(set(others)) == 1
    assert error(canary, others[0]) <= best + 1e-5


@given(BACKENDS, st.randoms(use_true_random=False))
def test_weights_are_valid_and_do_not_depend_on_the_order(wanted, random):
    pairs = list(zip(wanted, haproxy_weights(wanted), strict=True))
    assert all(0 <= weight <= 256 and (weight == 0) == (each.value == 0) for each, weight in pairs)
    random.shuffle(pairs)
    assert haproxy_weights([each for each, _ in pairs]) == [weight for _, weight in pairs]


@pytest.mark.parametrize("hosts", [2, 3, 10, 49, 50])
def test_a_canary_gets_exactly_five_percent_of_any_number_of_hosts(hosts):
    found = weights(WEB | {"weight.web": "5%"}, *[WEB] * (hosts - 1))
    assert found[0] * 20 == sum(found)


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        (["7", "", "0"], [7, 100, 0]),
        (["0%", ""], [0, 100]),
        (["5%", ""], [5, 95]),
        (["25%", "100", "50"], [50, 100, 50]),
        (["5%"], [100]),
        (["5%", "10%", "0"], [50, 100, 0]),
        (["100%", ""], [256, 1]),
        (["80%", "80%", ""], [256, 256, 1]),
    ],
)
def test_weights_of_a_backend(values, expected):
    assert weights(*(WEB | {"weight.web": value} for value in values)) == expected


def test_one_instance_of_a_drained_service_keeps_its_share():
    assert weights({"out.web": ":80 :81", "weight.web": "81@5%"}) == [95, 5]


@pytest.mark.parametrize("server", [WEB, {"role": "backend", "port": "80"}])
def test_weight_of_the_service_takes_precedence_over_the_weight_tag(server):
    members = [{"w": "9"}, {"w": "9", "weight.web": "0"}, {"w": "x", "weight.web": "3"}, {"weight.api": "1"}]
    assert weights(*(server | tags for tags in members)) == [9, 0, 3, 100]


def test_invalid_weight_is_reported_once_and_the_servers_stay():
    result = planned({"svc.web": "80 81", "weight.web": "lots"})
    assert [server.weight for server in result.plan.servers] == [100, 100]
    assert result.rejections == (Rejection("m00", INVALID_WEIGHT, "web", RejectionKind.WEIGHT),)
