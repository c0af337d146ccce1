"""Which configuration changes violate the invariants of `lb.sim.change_invariants`."""

import pytest

from gossip.sim.errors import InvariantViolationError
from lb.policy.decision import Change, Decision, PlanStep, Reason
from lb.policy.plan import PlanConfig, Registration, make_plan
from lb.sim.change_invariants import LAST_SERVER, NOT_GOSSIP_ALONE, check_step


def step(before, after, reason):
    plans = [
        make_plan(
            [Registration("web", m, "10.0.0.1", 80 + int(m[1:]), 100) for m in members], PlanConfig()
        ).plan
        for members in (before, after)
    ]
    changes = tuple(Change(m, reason, "", "web") for m in sorted(set(before) ^ set(after)))
    return PlanStep(Decision((), changes, frozenset(), 0.0), *plans)


def check(before, after, reason, *answering):
    def is_there(server):
        return server.member in answering

    check_step(step(before, after, reason), is_there, is_there, 1.0)


@pytest.mark.parametrize("reason", [Reason.FAILED, Reason.ABSENT])
def test_removing_a_responding_server_because_of_gossip_is_a_violation(reason):
    with pytest.raises(InvariantViolationError, match=NOT_GOSSIP_ALONE):
        check(["w1", "w2"], ["w2"], reason, "w1", "w2")
    check(["w1", "w2"], ["w2"], reason, "w2")


def test_responding_server_may_leave():
    check(["w1", "w2"], ["w2"], Reason.LEFT, "w1", "w2")


def test_removing_the_last_responding_server_is_a_violation_for_any_reason():
    with pytest.raises(InvariantViolationError, match=LAST_SERVER):
        check(["w1", "w2"], ["w2"], Reason.LEFT, "w1")
    check(["w1"], [], Reason.LEFT)


def test_arrivals_violate_no_invariant():
    check([], ["w1"], Reason.ARRIVED)
    check(["w1"], ["w1", "w2"], Reason.ARRIVED, "w1")
