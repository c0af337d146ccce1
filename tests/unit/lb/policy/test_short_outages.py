"""Which outages make the load balancer suggest `wait_for_server`."""

from math import inf

import pytest

from lb.policy.traffic.inputs import BackendRules, Membership
from lb.policy.traffic.judge import Judge
from lb.policy.view import BackendView, WorkerView
from tests.unit.lb.queries.harness import DOWN, UP, Balancer

RESTART = (1, UP, 0), (1, DOWN, 2), (1, DOWN, 5), (1, UP, 7)


def outages_after(*polls, maintenance_from=inf, **settings):
    """Each poll has the seconds since the previous poll, the only server's view and the backend's errors."""
    site = Balancer(1, **settings)
    judge = Judge(site.error_rates)
    for number, (seconds, view, errors) in enumerate(polls):
        rules = {"web": BackendRules(is_in_maintenance=number >= maintenance_from)}
        site.rig.now += seconds
        views, backends = (
            dict.fromkeys(site.views, view),
            {"web": BackendView(errors, errors, started=errors)},
        )
        site.error_rates.observe(WorkerView(taken_at=site.now, servers=views, backends=backends))
        judge.observe(views, site.decisions.snapshot, rules, Membership.of(site.rig.node), site.now)
    return [(round(each.seconds), each.failed) for each in judge.findings.short_outages.values()]


def test_a_restart_that_has_failed_requests_is_reported_for_an_hour():
    assert outages_after(*RESTART, (3599, UP, 7)) == [(2, 7)]
    assert outages_after(*RESTART, (3600, UP, 7)) == []


def test_an_outage_of_30_seconds_is_still_short():
    assert outages_after(*RESTART[:2], (30, UP, 7)) == [(30, 7)]


@pytest.mark.parametrize(
    ("polls", "options"),
    [
        pytest.param(RESTART[1:], {}, id="the first start"),
        pytest.param(((1, UP, 3), (1, DOWN, 3), (1, UP, 3)), {}, id="no failed request"),
        pytest.param((*RESTART[:2], (31, UP, 7)), {}, id="a long outage"),
        pytest.param(RESTART, {"maintenance_from": 0}, id="maintenance"),
        pytest.param((*RESTART, (1, UP, 7)), {"maintenance_from": 4}, id="maintenance afterwards"),
        pytest.param(RESTART, {"waits": {"web": 1.0}}, id="requests that wait already"),
    ],
)
def test_nothing_is_reported_for(polls, options):
    assert outages_after(*polls, **options) == []
