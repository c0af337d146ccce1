"""Which updates a load balancer gets after a decision, and in which order."""

from lb.policy.holds import HeldServers
from lb.policy.plan import Plan
from lb.policy.rotation import Cause
from lb.policy.updates import BalancerUpdates, Drain
from tests.unit.lb.queries.harness import Balancer


def test_drains_go_first_and_an_update_is_repeated_until_it_has_been_performed():
    lb = Balancer(2)
    lb.decisions.draining = {lb.decisions.plan.servers[0].key: Cause.OPERATOR_DRAIN}
    updates = BalancerUpdates(None)
    assert isinstance(next(updates.due(lb.decisions, lb.now)), Drain)
    assert [type(each) for each in updates.due(lb.decisions, lb.now)] == [Drain, HeldServers, Plan]
    assert list(updates.due(lb.decisions, lb.now)) == []
