"""No guard harms a healthy site. To see the table of a release, name its commit in ``TABLE_RELEASE``."""

import os

import pytest

from tests.e2e.departures.grid import Cookie, all_pairs
from tests.e2e.healthy_sites.rows import COMMON_EVENTS, NETWORK_FAULTS, ROWS, Case, Guards
from tests.e2e.healthy_sites.trial import Cell, Trial
from tests.e2e.lb.namespace import run_in_namespace

pytestmark = [pytest.mark.haproxy, pytest.mark.timeout(400)]

RELEASE = os.environ.get("TABLE_RELEASE")
VALUES = {
    "row": tuple(ROWS),
    "event": COMMON_EVENTS,
    "cookie": (Cookie.NONE, Cookie.PAGE, Cookie.STICKY),
    "guards": tuple(Guards),
}
HARDEST_CELLS = [Cell(name, row.hardest) for name, row in ROWS.items()]
PAIRWISE_CELLS = [Cell(values.pop("row"), Case(**values)) for values in all_pairs(VALUES)]


def each_cell(cells):
    return pytest.mark.parametrize(
        "cell", [pytest.param(cell, marks=needs_of(cell)) for cell in cells], ids=str
    )


def needs_of(cell):
    if cell.case.event in NETWORK_FAULTS:
        return pytest.mark.needs("netns", "iptables")
    return pytest.mark.needs("root") if ROWS[cell.row].port < 1024 else ()


def harm_in(site, cell, release):
    if cell.case.event in NETWORK_FAULTS:
        arguments = filter(None, (str(cell), release))
        return run_in_namespace("tests.e2e.healthy_sites.trial", site.folder, *arguments)
    return Trial(site, ROWS[cell.row], cell.case, release).run()


@each_cell(cell for cell in HARDEST_CELLS if ROWS[cell.row].is_quick)
def test_hardest_case_does_no_harm(site, cell):
    assert Trial(site, ROWS[cell.row], cell.case, RELEASE, is_quick=True).run() == {}


@pytest.mark.soak
@each_cell(dict.fromkeys(HARDEST_CELLS + PAIRWISE_CELLS))
def test_no_event_does_harm(site, cell, show):
    show(harm := harm_in(site, cell, RELEASE))
    assert harm == {}
