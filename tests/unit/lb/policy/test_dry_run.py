"""A dry run predicts what the load balancer will do, and changes nothing."""

import pytest

from lb.policy import dry_run as forecast_module
from lb.policy.dry_run import SLACK, forecast
from lb.policy.tracked_server import MemberObservation
from tests.unit.lb.policy.harness import ALIVE, FAILED, LEAVING, LEFT, Balancer


def test_dry_run_predicts_a_removal_and_its_time_without_changing_anything():
    lb = Balancer("web-1", "web-2")
    lb.unreachable = {"web-2"}  # an unreachable server is kept for 30 seconds
    lb.observe("web-2", FAILED)
    lb.advance(0.1)
    before = lb.now
    coming = forecast(lb.set.clone(), lb.inputs, lb.now)
    assert coming is not None
    assert not lb.decisions
    lb.advance(60.0)
    ((at, decision),) = lb.decisions
    assert decision.changes == coming.decision.changes
    assert decision.members == coming.decision.members
    assert coming.seconds == pytest.approx(at - before, rel=SLACK)


def test_dry_run_predicts_an_addition():
    lb = Balancer("web-1")
    lb.observe("web-2", ALIVE)  # added at once, because the last change was long ago
    lb.observe("web-3", ALIVE)
    coming = forecast(lb.set.clone(), lb.inputs, lb.now)
    assert coming is not None
    assert [change.member for change in coming.decision.changes] == ["web-3"]


def test_dry_run_does_not_predict_the_removal_of_a_disputed_server():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.observe("web-2", FAILED)
    lb.advance(0.1)
    assert forecast(lb.set.clone(), lb.inputs, lb.now) is None


def test_dry_run_stops_after_the_maximum_number_of_steps(monkeypatch):
    monkeypatch.setattr(forecast_module, "MAX_STEPS", 1)
    lb = Balancer("web-1", "web-2")
    lb.observe("web-2", FAILED)
    lb.advance(0.1)
    assert forecast(lb.set.clone(), lb.inputs, lb.now) is None


def test_dry_run_predicts_nothing_for_a_wait_that_does_not_end_by_itself():
    lb = Balancer("web-1")
    lb.up = {"web-1"}
    lb.observe("web-1", LEAVING)
    assert forecast(lb.set.clone(), lb.inputs, lb.now) is None


def test_dry_run_looks_past_a_drain_and_leaves_the_servers_alone():
    lb = Balancer("web-1", "web-2")
    lb.set.observe([MemberObservation("web-2", LEFT)], lb.now)
    coming = forecast(lb.set.clone(), lb.inputs, lb.now)
    assert [change.member for change in coming.decision.changes] == ["web-2"]
    assert lb.servers == ["web-1", "web-2"]
