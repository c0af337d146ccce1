"""Which doubts and holds decide whether a server may be the last one in rotation."""

import pytest

from gossip.drain.holds import Hold, Kind, Phase, Target, with_holds
from lb.policy.health import Health
from lb.policy.holds import holds_by_server
from lb.policy.members import read_member
from lb.policy.plan import MemberFact, PlanConfig
from tests.unit.lb.policy.harness import ALIVE, LEAVING, Balancer, registration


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
