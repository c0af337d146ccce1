"""The rules of a swap: what they catch, and that the balancer keeps them."""

import pytest

from gossip.sim.errors import InvariantViolationError
from lb.policy.decision import Change, Decision, Reason
from lb.policy.plan import PlanConfig, Registration, make_plan
from lb.policy.reconciler import PlanStep
from lb.sim.change_invariants import LAST_SERVER, TWO_WITNESSES, check_step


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
def test_a_server_that_answers_is_not_removed_on_gossips_word(reason):
    with pytest.raises(InvariantViolationError, match=TWO_WITNESSES):
        check(["w1", "w2"], ["w2"], reason, "w1", "w2")
    check(["w1", "w2"], ["w2"], reason, "w2")


def test_a_server_that_answers_may_leave():
    check(["w1", "w2"], ["w2"], Reason.LEFT, "w1", "w2")


def test_the_last_server_that_answers_stays_whatever_is_said():
    with pytest.raises(InvariantViolationError, match=LAST_SERVER):
        check(["w1", "w2"], ["w2"], Reason.LEFT, "w1")
    check(["w1"], [], Reason.LEFT)


def test_arrivals_break_no_rule():
    check([], ["w1"], Reason.ARRIVED)
    check(["w1"], ["w1", "w2"], Reason.ARRIVED, "w1")
