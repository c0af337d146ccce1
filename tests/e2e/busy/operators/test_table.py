"""Operators' own HAProxy lines keep working through joins, leaves, crashes, reloads and renewals.

To see the table of a release, name its commit in ``TABLE_RELEASE``.
"""

import os
from contextlib import closing
from itertools import product
from typing import NamedTuple

import pytest

from tests.compat.versions import program_of
from tests.e2e.busy.operators.installation import Installation
from tests.e2e.busy.operators.rows import USUAL_ROWS, Pin, manual_rows
from tests.e2e.busy.operators.trial import Event, Trial
from tests.e2e.departures.grid import cases
from tests.support.paths import ROOT
from tests.support.releases import extract

pytestmark = [pytest.mark.haproxy, pytest.mark.system, pytest.mark.timeout(600)]

SNIPPETS = manual_rows(ROOT)
ROWS = SNIPPETS | USUAL_ROWS
EFFECTS = {
    "allow-large-headers": lambda client: client.get(headers={"X-Large": "x" * 20_000}).status == 200,
    "compress-responses": lambda client: b"GET /" not in client.get(headers=COMPRESSIBLE).body,
    "limit-the-request-rate": lambda client: 429 in (client.get().status for _ in range(300)),
    "require-a-password": lambda client: b"authorization" not in client.get().body.lower(),
    "strip-a-path-prefix": lambda client: client.get("/api/echo").body.startswith(b"GET /echo "),
}
"""How a client recognizes that a snippet works, besides by status 200."""
COMPRESSIBLE = {"Accept-Encoding": "gzip", "X-Large": "x" * 2000}


class Case(NamedTuple):
    row: str
    haproxy: str = "default"

    def __str__(self):
        return f"{self.row}-haproxy_{self.haproxy}"


FAULTY_RELEASE = "f3d4ed0"
"""Version 0.10.0, which has the `KNOWN_FAULTS`."""
KNOWN_FAULTS = {
    Case("use-https-to-the-application"): (Event.RENEWAL, "failed"),
    Case("use-https-to-the-application", "3.4"): (Event.NOTHING, "failed"),
    Case("slowstart"): (Event.RELOAD, "flood"),
    Case("cookie-and-hash"): (Event.JOIN, "moved"),
    Case("own-stick-table"): (Event.RELOAD, "moved"),
}


def each_case(level, rows, *versions):
    return pytest.mark.parametrize("case", list(cases(level, map(Case._make, product(rows, versions)))))


def install(site, case, release=None):
    if not release:
        return Installation(site, ROWS[case.row], case.haproxy)
    folder = site.folder / "release"
    program = program_of(release, folder, "lb")
    extract(release, folder, "docs")
    return Installation(site, (ROWS | manual_rows(folder))[case.row], case.haproxy, program)


def documented_limits(row, event):
    """Return the faults that "Reloads" in docs/reference/failures.md admits."""
    ignores_hash = event is Event.RELOAD_AND_LEAVE and Pin.CONSISTENT_HASH in row.pin
    has_unsaved_table = Pin.TABLE in row.pin and not row.mentions("peers")
    loses_table = has_unsaved_table and event.startswith(Event.RELOAD)
    return {"moved"} if ignores_hash or loses_table else set()


def test_each_effect_belongs_to_a_snippet():
    assert EFFECTS.keys() <= SNIPPETS.keys()


@each_case("system", [*SNIPPETS, "own-verifyhost"], "default", "3.4")
def test_snippet_serves_a_request(site, case):
    installation = install(site, case)
    installation.join(installation.new_host(1))
    with closing(installation.client("127.255.0.1")) as client:
        assert client.get().status == 200
        if case.row in EFFECTS:
            assert EFFECTS[case.row](client)


@each_case("soak", ROWS, "default", "3.0", "3.4")
def test_no_event_harms_a_client(site, case, show):
    installation = install(site, case, os.environ.get("TABLE_RELEASE"))
    faults = {}
    for event, result in Trial(installation).run():
        show(f"{case} {event}: {result}")
        if found := result.faults - documented_limits(installation.row, event):
            faults[event] = found
    assert not faults


@pytest.mark.parametrize("case", list(cases("soak", KNOWN_FAULTS)))
def test_clients_notice_a_known_fault(site, case, show):
    faulty_event, fault = KNOWN_FAULTS[case]
    with closing(Trial(install(site, case, FAULTY_RELEASE)).run()) as cells:
        result = next(result for event, result in cells if event is faulty_event)
    show(f"{case} {faulty_event}: {result}")
    assert fault in result.faults
