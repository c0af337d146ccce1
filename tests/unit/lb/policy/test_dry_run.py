"""The forecast is what the balancer then does, and changes nothing."""

from copy import deepcopy

import pytest

from lb.policy import dry_run as forecast_module
from lb.policy.dry_run import SLACK, forecast
from tests.unit.lb.policy.harness import ALIVE, FAILED, LEAVING, Balancer


def test_a_failure_is_foreseen_with_its_time_and_nothing_has_changed():
    lb = Balancer("web-1", "web-2")
    lb.dark = {"web-2"}  # so it stays for half a minute
    lb.see("web-2", FAILED)
    lb.advance(0.1)
    before = lb.now
    coming = forecast(deepcopy(lb.set), lb.view, lb.now)
    assert coming is not None
    assert not lb.decisions
    lb.advance(60.0)
    ((at, decision),) = lb.decisions
    assert decision.changes == coming.decision.changes
    assert decision.members == coming.decision.members
    assert coming.seconds == pytest.approx(at - before, rel=SLACK)


def test_an_arrival_is_foreseen():
    lb = Balancer("web-1")
    lb.see("web-2", ALIVE)  # enters at once: nothing else has happened for long
    lb.see("web-3", ALIVE)
    coming = forecast(deepcopy(lb.set), lb.view, lb.now)
    assert coming is not None
    assert [change.member for change in coming.decision.changes] == ["web-3"]


def test_a_disputed_server_is_not_foreseen_to_go():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.see("web-2", FAILED)
    lb.advance(0.1)
    assert forecast(deepcopy(lb.set), lb.view, lb.now) is None


def test_a_forecast_ends_after_so_many_looks(monkeypatch):
    monkeypatch.setattr(forecast_module, "MAX_STEPS", 1)
    lb = Balancer("web-1", "web-2")
    lb.see("web-2", FAILED)
    lb.advance(0.1)
    assert forecast(deepcopy(lb.set), lb.view, lb.now) is None


def test_a_wait_that_only_others_can_end_has_no_forecast():
    lb = Balancer("web-1")
    lb.up = {"web-1"}
    lb.see("web-1", LEAVING)
    assert forecast(deepcopy(lb.set), lb.view, lb.now) is None
