"""On a busy site, an operator's change harms no client, whatever happens to a server right afterwards."""

import pytest

from tests.compat.versions import program_of
from tests.e2e.busy.grid import Cell, Change, Event, pairwise_cells
from tests.e2e.busy.trial import FULL_SIZE, SMALL_SIZE, Trial
from tests.e2e.departures.grid import Cookie, cases

# The full site needs a core for its clients. This timeout keeps that site out of `make soak-share`.
pytestmark = [pytest.mark.haproxy, pytest.mark.timeout(1200)]

QUICK_CELLS = [
    Cell(Change.SETTING, Event.STOP),
    Cell(Change.ROUTE, Event.DEPLOY, Cookie.STICKY, waits=True),
]
FAULTY_RELEASE = "f37d215"
"""Version 0.9.0, which has the `KNOWN_FAULTS`."""
KNOWN_FAULTS = {
    "flood": Cell(Change.ROUTE, Event.STOP),
    "moved": Cell(Change.ROUTE, Event.STOP, Cookie.STICKY),
    "failed": Cell(Change.SETTING, Event.NOTHING),  # at the server that is still loading
    "closed_streams": Cell(Change.RENEWAL, Event.NOTHING),
}


@pytest.mark.parametrize("cell", QUICK_CELLS, ids=str)
def test_change_harms_no_client_of_a_small_site(site, cell):
    result = Trial(site, cell, SMALL_SIZE).run()
    assert not result.faults, result


@pytest.mark.parametrize("cell", list(cases("soak", pairwise_cells())))
def test_change_harms_no_client(site, cell, show):
    result = Trial(site, cell, FULL_SIZE).run()
    show(result)
    assert not result.faults, result


@pytest.mark.soak
@pytest.mark.parametrize("fault", KNOWN_FAULTS)
def test_clients_notice_a_known_fault(site, fault, show, tmp_path):
    program = program_of(FAULTY_RELEASE, tmp_path / "release", "lb")
    result = Trial(site, KNOWN_FAULTS[fault], FULL_SIZE, program).run()
    show(result)
    assert fault in result.faults
