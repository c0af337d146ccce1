"""How long the last server of a backend waits, by who left before."""

import pytest

from lb.control.drain_report import RETURN_TIME, Departures
from tests.lb.policy.test_reconciler import BACKEND, CLAIM, node, reconciler


@pytest.mark.parametrize(("later", "lonely"), [(0.1, set()), (RETURN_TIME, {"web"})])
def test_the_last_server_waits_for_one_that_left_before_it_was_in_the_file(later, lonely):
    decisions, departures, known = reconciler(), Departures(), node(**BACKEND)
    decisions.start_from([CLAIM], 0.0)
    decisions.begin(known, 0.0)
    (newcomer,), servers = known.members(), decisions.plan.servers
    departures.note(departures.admit(newcomer.name, servers, 5.0, 0.0), decisions, 0.0)
    assert departures.admit(CLAIM.member, servers, later + 5.0, later).lonely == lonely
