"""The text of ``gossip-lb status``: its first line, notes, configuration and table of servers."""

import json
import re

import pytest
from msgspec import to_builtins

from lb.cli.format_status import format_status, read_status
from lb.status.model import HoldRow
from tests.support.paths import ROOT
from tests.unit.lb.status.examples import example

RELEASE = ROOT / "tests/compat/baseline/balancer.json"
STATUS = example(json.loads(RELEASE.read_text())["json"]["status"]) | {"verdict": "ok"}
HEALTHY = STATUS | {"headline": "web", "problem": "", "statistics_error": "", "changes": [], "highlight": ""}
SERVER = STATUS["servers"][0] | {
    "member": "a",
    "instance": "",
    "container": "",
    "detail": "",
    "recent_traffic": None,
}
TRAFFIC = {
    "responses": 20,
    "per_second": 2.0,
    "by_class": {"2xx": 13, "3xx": 1, "4xx": 2, "5xx": 4},
    "response_time": 0.04,
    "is_time_upper_bound": False,
    "from_haproxy": {},
}


def printed(table, *rows):
    """Return the status on one line. Each of the `rows` overrides keys of the example row of `table`."""
    response = STATUS | {table: [STATUS[table][0] | row for row in rows]}
    return " ".join(format_status(read_status(response), 2.0).split())


@pytest.mark.parametrize(
    ("releases", "notes"),
    [
        (("v1", "v1"), ("container a; slow", "container b; slow")),
        (("v1", "v2"), ("container a; release v1; slow", "container b; release v2; slow")),
        (("", "v2"), ("container a; slow", "container b; release v2; slow")),
    ],
)
def test_note_shows_a_named_release_only_if_the_releases_differ(releases, notes):
    first = {"container": "a", "release": releases[0], "detail": "slow"}
    second = {"container": "b", "release": releases[1], "detail": "slow"}
    text = printed("servers", first, second)
    assert all(note in text for note in notes), text


def test_note_omits_an_unknown_container():
    assert "container" not in printed("servers", {"container": ""})


@pytest.mark.parametrize(("paths", "shown"), [(["/a", "/b"], "/a, /b"), (["/a", "/"], "all paths")])
def test_backend_lists_the_paths_that_require_a_password(paths, shown):
    assert f"password required for: {shown}" in printed("backends", {"protected_paths": paths})


@pytest.mark.parametrize(
    ("is_sticky", "servers", "is_shown"), [(True, 1, True), (True, 0, False), (False, 1, False)]
)
def test_share_is_explained_only_for_a_sticky_backend_with_servers(is_sticky, servers, is_shown):
    text = printed("backends", {"is_sticky": is_sticky, "servers": servers})
    assert ("sticky sessions" in text) is is_shown


def lines_of(**changes):
    """Return the lines of a healthy status with `changes`."""
    return format_status(read_status(HEALTHY | changes), 2.0).splitlines()


def table_of(*servers):
    """Return the table with its titles. Each of the `servers` overrides keys of `SERVER`."""
    lines = lines_of(servers=[SERVER | each for each in servers])
    return lines[next(number for number, line in enumerate(lines) if "MEMBER" in line) :]


@pytest.mark.parametrize(
    ("severity", "kind", "first_line"),
    [
        ("ok", "network", "OK: web, but read the notes"),
        ("critical", "network", "CRITICAL: web"),
    ],
)
def test_first_line_points_to_a_note_only_if_it_says_ok(severity, kind, first_line):
    lines = lines_of(
        severity=severity, findings=[{"kind": kind, "subject": "", "text": "", "detail": "a cause"}]
    )
    assert lines[:2] == [first_line, "note: a cause"]


@pytest.mark.parametrize(
    ("severity", "first_line"),
    [("ok", "OK: web, but a fact; read the notes"), ("warning", "WARNING: web; a fact")],
)
def test_first_line_has_the_highlight_at_any_severity(severity, first_line):
    findings = [{"kind": "network", "subject": "", "text": "a cause"}]
    assert lines_of(severity=severity, highlight="a fact", findings=findings)[0] == first_line


def test_daemon_without_findings_gets_no_pointer_to_notes_that_are_not_shown():
    assert lines_of(severity="ok", notes=[{"kind": "network", "text": "a cause"}])[0] == "OK: web"


def test_each_finding_is_stated_once():
    def finding(text, **keys):
        return {"kind": "backend", "subject": "", "text": text, "severity": "warning"} | keys

    findings = [
        finding("shop fails", subject="shop", detail="a cause; a remedy", since=1000, is_in_headline=True),
        finding("a fourth problem"),
        finding("an observation", detail="an observation; a hint", severity="ok"),
    ]
    backend = STATUS["backends"][0] | {"name": "shop", "severity": "warning", "summary": "shop fails"}
    lines = lines_of(severity="warning", headline="shop fails", findings=findings, backends=[backend])
    assert lines[:4] == [
        "WARNING: shop fails",
        "note: a cause; a remedy (began 1 s ago)",
        "WARNING: a fourth problem",
        "note: an observation; a hint",
    ]
    assert "backend shop (warning)" in lines


@pytest.mark.parametrize(("is_stated", "count"), [(False, 2), (True, 0)])
def test_stated_difference_and_change_are_not_repeated(is_stated, count):
    difference = {"measure": "5xx", "own": 1, "peers": 0, "text": "errors differ", "is_stated": is_stated}
    change = {
        "at": 0,
        "measure": "5xx",
        "before": 0,
        "after": 1,
        "text": "errors rose",
        "is_stated": is_stated,
    }
    facts = {"recent_traffic": TRAFFIC | {"differences": [difference], "changes": [change]}}
    lines = lines_of(servers=[SERVER | facts], backends=[STATUS["backends"][0] | facts])
    assert " ".join(lines).count("errors ") == count


def test_last_changes_leave_out_the_current_phase_of_a_hold():
    hold = to_builtins(HoldRow("a", "1", "drain", "running", "web", 0, "drain: drained", "gossip undrain"))
    events = [
        {"at": 0, "member": "a", "phase": "", "text": f"drain: {each}"} for each in ("drained", "draining")
    ]
    text = " ".join(lines_of(holds=[hold], hold_events=events))
    assert (text.count("drain: drained"), text.count("drain: draining")) == (1, 1)


def test_backend_has_its_summary_unless_a_finding_states_it():
    backend = STATUS["backends"][0] | {"name": "shop", "severity": "critical", "summary": "shop fails"}
    assert "backend shop fails" in lines_of(backends=[backend])


@pytest.mark.parametrize("severity", ["ok", "unknown"])
def test_finding_about_a_release_does_not_replace_the_summary_of_its_backend(severity):
    backend = STATUS["backends"][0] | {"name": "shop", "severity": severity, "summary": "shop: 2 servers"}
    finding = {"kind": "deploy", "subject": "shop", "text": "a release is stopped", "severity": "warning"}
    assert "backend shop: 2 servers" in lines_of(backends=[backend], findings=[finding])


def test_change_of_the_requests_without_a_backend_is_shown_after_they_have_ended():
    idle = TRAFFIC | {"responses": 0}
    change = {"at": 0, "measure": "traffic", "before": 9, "after": 0, "text": "traffic fell"}
    assert "requests that reached no backend" not in lines_of(without_backend=idle)
    assert "  traffic fell (2 s ago)" in lines_of(without_backend=idle | {"changes": [change]})


@pytest.mark.parametrize(
    ("digests", "changes", "start"),
    [
        ("aaa", {"notes": [{"kind": "network", "text": ""}]}, "HAProxy runs the desired configuration (a)"),
        ("aaa", {"notes": [{"kind": "settings", "text": ""}]}, "HAProxy runs an earlier configuration (a)"),
        ("abb", {}, "HAProxy runs the desired configuration, but haproxy.cfg differs"),
        ("aab", {}, "a change is being applied"),
        ("aab", {"statistics_error": "timeout"}, "HAProxy's configuration is unknown"),
    ],
)
def test_status_says_which_configuration_haproxy_runs(digests, changes, start):
    lines = lines_of(digests=dict(zip(("file", "worker", "plan"), digests, strict=True)), **changes)
    assert any(line.startswith(start) for line in lines), lines


@pytest.mark.parametrize(
    ("length", "gossip", "has_own_line"),
    [(18, "alive", False), (19, "alive", True), (16, "suspected", False), (17, "suspected", True)],
)
def test_name_has_its_own_line_above_18_characters_or_80_columns(length, gossip, has_own_line):
    table = table_of({"member": "n" * length, "gossip": gossip})
    assert (table[1] == "  " + "n" * length) is has_own_line
    assert max(map(len, table)) <= 80


@pytest.mark.parametrize(
    ("length", "start"), [(9, "  MEMBER     GOSSIP  HAP"), (10, "  MEMBER     GOSSIP HAP")]
)
def test_columns_are_two_spaces_apart_if_that_fits_80_columns(length, start):
    assert table_of({"member": "n" * length})[0].startswith(start)


def test_titles_stay_on_one_line_if_the_states_are_long():
    table = table_of({"gossip": "suspected", "haproxy": "MAINT (resolution)"})
    assert table[0].split()[:2] == ["MEMBER", "GOSSIP"]


def test_weights_are_shown_if_they_differ_except_for_zero_and_unknown():
    def weights(*values):
        return re.findall(r"weight (\w+)", " ".join(table_of(*({"weight": each} for each in values))))

    assert weights(5, 5) == []
    assert weights(5, 10, 0, None) == ["5", "10"]


def test_state_that_haproxy_does_not_report_is_a_question_mark():
    assert table_of({"gossip": "alive", "haproxy": ""})[1].split()[:3] == ["a", "alive", "?"]


@pytest.mark.parametrize(
    ("server", "cells"),
    [
        ({"recent_traffic": TRAFFIC}, "2 5% 10% 20% 40ms"),
        ({"recent_traffic": TRAFFIC | {"is_time_upper_bound": True}}, "2 5% 10% 20% <40ms"),
        ({"recent_traffic": TRAFFIC | {"response_time": None}}, "2 5% 10% 20% -"),
        ({"recent_traffic": None}, "- - - - -"),
    ],
)
def test_row_has_the_rate_the_shares_of_3xx_4xx_and_5xx_and_the_time(server, cells):
    assert table_of(server)[1].split()[5:10] == cells.split()
