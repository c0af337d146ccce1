"""A server in full use has notes only if something is unusual about it."""

import pytest
from msgspec.structs import replace

from lb.policy.assessment import AssessedPoll
from lb.policy.rotation import Cause
from lb.policy.view import Check, CheckState, ServerName, WorkerView
from lb.status.server_rows import NOT_PLANNED, OPERATOR_NOTE, ServerRows
from tests.unit.lb.queries.harness import UP, Balancer

A = ServerName("web", "a")


def rows_of(balancer):
    poll = AssessedPoll(balancer.error_rates, WorkerView(servers=balancer.views), balancer.now)
    rows = ServerRows(balancer.rig.node, balancer.decisions.snapshot, poll, [])
    return [rows.row(name, server, {}) for name, server in rows.all_servers()]


@pytest.mark.parametrize(
    ("view", "detail"),
    [
        (UP, ""),
        (replace(UP, slow_start=40), "slow start: 40%"),
        (
            replace(UP, check=Check(CheckState.SLOW)),
            "busy: its health check times out, but it is kept in rotation",
        ),
    ],
)
def test_detail_of_a_server_that_gets_requests(view, detail):
    balancer = Balancer()
    balancer.views[A] = view
    row = rows_of(balancer)[0]
    assert (row.gets_requests, row.detail) == (True, detail)


def test_drain_has_a_note_before_haproxy_has_applied_it():
    balancer = Balancer()
    balancer.exclude(Cause.OPERATOR_DRAIN, "a")
    assert [row.notes for row in rows_of(balancer)] == [(OPERATOR_NOTE,), (), ()]


def test_server_of_a_failed_agent_has_a_note():
    balancer = Balancer()
    balancer.fail("a")
    assert rows_of(balancer)[0].notes == ("held: disputed",)


def test_server_that_the_plan_lacks_is_sorted_in_and_has_a_note():
    balancer = Balancer(2)
    balancer.views[ServerName("web", "a2")] = UP
    notes = [(row.name, row.notes) for row in rows_of(balancer)]
    assert notes == [("a", ()), ("a2", (NOT_PLANNED,)), ("b", ())]
