"""The histories notice a change of any single field, and their totals have known values."""

import pytest
from msgspec.structs import replace

from lb.policy.decision import Change, ChangeDetails, Decision, PlanStep, Reason
from lb.policy.health import Health
from lb.policy.plan import PlanConfig, Registration, make_plan
from lb.policy.view import Check, CheckState, ServerView, Traffic
from lb.status.recent_changes import ChangeHistory
from lb.status.server_history import ServerHistory, ServerState
from tests.unit.lb.haproxy.api.views import A

UP = ServerView(Traffic.ACTIVE, check=Check(CheckState.PASSED))


@pytest.mark.parametrize(
    ("before", "change", "state"),
    [
        (UP, {"traffic": Traffic.DRAINED}, ServerState.DRAINED),
        (replace(UP, traffic=Traffic.DOWN), {"check": Check(CheckState.REFUSED)}, ServerState.DOWN),
        (replace(UP, traffic=Traffic.DRAINED, requests=1), {"requests": 0}, ServerState.DRAINED),
    ],
)
def test_one_changed_field_of_a_server_is_an_event(before, change, state):
    history = ServerHistory()
    history.observe({A: before}, 1.0)
    (event,) = history.observe({A: replace(before, **change)}, 2.0)
    assert (event.at, event.state) == (2.0, state)


def test_totals_count_each_server_but_each_decision_only_once():
    servers = tuple(Registration("web", f"n{port}", "10.0.0.1", port, 100) for port in (81, 82, 83))
    full = make_plan(servers, PlanConfig()).plan

    def decision(reason, seconds):
        changes = tuple(Change(each.member, reason, backend="web") for each in servers)
        details = tuple(ChangeDetails(change, (), seconds, Health.UP) for change in changes)
        return Decision(servers, changes, {}, seconds, details)

    history = ChangeHistory()
    history.record(PlanStep(decision(Reason.ARRIVED, 0.25), full.emptied(), full), 10.0)
    history.record(PlanStep(Decision(servers, (), {}, 9.0), full, full), 20.0)
    history.record(PlanStep(decision(Reason.LEFT, 1.5), full, full.emptied()), 30.0)
    assert (history.decisions, history.settled_in) == (2, 1.75)
    assert history.counts == {"arrived": 3, "left": 3}
    latest = [(each.at, each.what) for each in history.latest]
    assert latest == [(30.0, "removed")] * 3 + [(10.0, "added")] * 3
