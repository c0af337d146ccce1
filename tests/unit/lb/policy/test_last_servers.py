"""Which doubts and holds decide whether a server may be the last one in rotation."""

import pytest

from gossip.drain.holds import Hold, Kind, Phase, Target, with_holds
from lb.policy.health import Health
from lb.policy.holds import holds_by_server
from lb.policy.members import read_member
from lb.policy.plan import MemberFact, PlanConfig
from tests.unit.lb.policy.harness import ALIVE, LEAVING, LEFT, Balancer, registration


@pytest.mark.parametrize(("suspects", "draining"), [(set(), {"web-1"}), ({"web-2"}, set())])
def test_a_server_without_a_health_check_replaces_a_leaving_server_unless_it_is_suspect(suspects, draining):
    lb = Balancer("web-1", "web-2")
    lb.healths, lb.suspects = {"web-2": Health.UNCHECKED}, suspects
    lb.observe("web-1", LEAVING)
    assert lb.draining == draining


@pytest.mark.parametrize(("strict_id", "other_id"), ["ab", "ba"])
def test_the_strictest_of_two_holds_comes_last(strict_id, other_id):
    strict = Hold(strict_id, Kind.DEPLOY, Phase.RUNNING, 1, (Target("web"),))
    other = Hold(other_id, Kind.DRAIN, Phase.DRAINING, 1, (Target("web"),))
    fact = MemberFact("web-1", ALIVE, "10.0.0.1", with_holds({"svc.web": "1"}, [strict, other]))
    server = registration("web-1")
    assert holds_by_server(read_member(fact, 0.0, PlanConfig())) == {server.key: (other, strict)}


@pytest.mark.parametrize("order", [("web-1", "web-2"), ("web-2", "web-1")])
def test_the_server_that_an_operator_drained_last_stays_whatever_its_name(order):
    lb = Balancer(*order)
    for member in order:
        lb.drain(member)
        lb.advance(2.0)
    assert lb.draining == {order[0]}


@pytest.mark.parametrize(
    ("weight", "is_drained", "takes_over"), [(1, False, True), (0, False, False), (1, True, False)]
)
def test_an_unchecked_server_relieves_a_stopping_one_only_if_it_gets_requests(weight, is_drained, takes_over):
    lb = Balancer("web-1")
    lb.healths["web-2"] = Health.UNKNOWN
    lb.observe("web-2", ALIVE, registration("web-2", weight=weight))
    if is_drained:
        lb.drain("web-2")
    lb.observe("web-1", LEFT)
    lb.healths["web-1"] = Health.UP
    lb.poll()
    assert ("web-1" in lb.draining) is takes_over


@pytest.mark.parametrize(
    ("health", "is_released", "last"),
    [
        (Health.UNKNOWN, False, "web-2"),
        (Health.UP, False, "web-2"),
        (Health.UP, True, "web-1"),
        (Health.DOWN, False, "web-1"),
    ],
)
def test_a_new_server_that_is_leaving_is_safer_than_a_released_one(health, is_released, last):
    lb = Balancer("web-1")
    lb.healths["web-2"] = health
    lb.observe("web-2", ALIVE)
    for member in ("web-1", "web-2"):
        lb.observe(member, LEAVING)
    lb.release("web-1")
    if is_released:
        lb.release("web-2")
    assert lb.set.last_servers == {registration(last).key}


def test_requests_that_can_wait_avoid_a_last_server_until_it_has_outlived_its_agent():
    lb = Balancer("web-1")
    lb.waits, lb.up = {"web": 10.0}, {"web-1"}
    lb.observe("web-1", LEAVING)
    assert lb.draining == {"web-1"}
    lb.observe("web-1", LEFT)
    lb.advance(4.5)
    assert (lb.servers, lb.draining) == (["web-1"], {"web-1"})
    lb.advance(1.0)
    assert (lb.servers, lb.draining) == (["web-1"], set())


def test_requests_do_not_wait_for_a_last_server_that_an_operator_has_drained():
    lb = Balancer()
    lb.waits = {"web": 10.0}
    lb.observe("web-1", ALIVE)
    lb.drain("web-1")
    assert lb.draining == set()
