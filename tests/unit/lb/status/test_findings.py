"""Each finding follows from its facts, and ordinary traffic has none."""

import pytest
from msgspec import json
from msgspec.structs import replace

from gossip.drain.health_query import Severity
from lb.decision_log import waits_and_remedies
from lb.haproxy.config.parsed_config import parse_config
from lb.policy.decision import Change, ChangeDetails, PolicyPhase, PolicyState, Reason
from lb.policy.health import Health
from lb.policy.plan import Server
from lb.policy.traffic.report import JudgeReport, Kept
from lb.policy.view import Check, CheckState, Responses, ServerName, ServerView, Traffic, WorkerView
from lb.status.findings import (
    MAX_NOTES,
    backend_findings,
    check_findings,
    edit_findings,
    flapping_findings,
    notes,
    slow_server_findings,
    with_backends,
)
from lb.status.model import FindingRow, NoteKind
from lb.status.peer_routing import routing_findings, summarize_routing
from lb.status.recent_changes import PastChange
from lb.status.server_history import ServerEvent, ServerState
from tests.unit.lb.status.examples import health_of

A = ServerName("web", "a")
VIEW = WorkerView(servers={A: ServerView(Traffic.ACTIVE)})
[WEB] = health_of(["web"], VIEW)
FAILING = {"is_failing": True}


@pytest.mark.parametrize(
    ("sent", "facts", "expected"),
    [
        (Responses(100, 1, 1, 1, client_errors=94), {"sending_5xx": ("a",), "waiting": 50}, None),
        (Responses(100, client_errors=100), {}, None),
        (Responses(), {"waiting": 9}, None),
        (Responses(5, 5), {"waiting": 10}, "10 requests get no"),
        (Responses(5), {"waiting": 10, "excess_delay": 3}, "requests queue"),
        (Responses(5, 5), FAILING | {"sending_5xx": ("a",), "waiting": 10}, "5xx; read its log on a"),
        (Responses(abandoned=20), FAILING, "give up"),
        (Responses(5, 5, retried=15), FAILING, "expects TLS"),
        (Responses(9, 5, retried=15), FAILING, "a restart"),
        (Responses(100, 2), {}, None),
        (Responses(100, 3), {}, "keep-alive timeout"),
        (Responses(100, 3), {"has_sent_5xx": True}, "too late; search HAProxy's log"),
        (Responses(100, 3), {"sending_5xx": ("a",)}, None),
        (Responses(5, 5, retried=15), FAILING | {"down": 1}, None),
        (Responses(5, 5), {"failing": ("a",), "has_sent_5xx": True}, "invalid"),
        (Responses(20, 20), FAILING | {"requests": 19}, "lost their connection"),
        (Responses(20, 20), FAILING | {"requests": 20}, "MTU"),
        (Responses(5, 5), FAILING | {"backlogged": ("a",)}, None),
        (Responses(), {"healthy": 0, "serving": 0}, "no agent has offered"),
        (Responses(), {"healthy": 0, "serving": 0, "down": 1}, None),
        (Responses(), {"healthy": 0, "serving": 0, "is_in_maintenance": True}, "the maintenance page"),
        (Responses(5, 5), {"failing": ("a",), "sending_5xx": ("a",)}, "5xx; read its log on a"),
        (Responses(100, retried=15), {}, None),
        (Responses(100, abandoned=15), {}, None),
        (Responses(5, 5, retried=5, abandoned=5), FAILING, "lost their connection"),
        (Responses(5, 5), FAILING | {"requests": 9}, "lost their connection"),
        (Responses(20, 1), {"requests": 20}, None),
        (Responses(20), FAILING | {"requests": 20}, None),
    ],
)
def test_traffic_has_at_most_the_expected_note(sent, facts, expected):
    found = backend_findings(replace(WEB, recent=sent, from_servers=sent, **facts), [], 0)
    assert [str(expected) in note.note for note in found] == ([True] if expected else [])


def test_notes_beyond_the_limit_are_counted():
    causes = [FindingRow(NoteKind.FLAPPING, f"b{number}", "a cause") for number in range(MAX_NOTES + 1)]
    assert with_backends([], causes[:-1], {}.get) == tuple(causes[:-1])
    count, *shown = notes(with_backends([], causes, {}.get))
    assert count.text == "the status lists only 20 of 21 notes"
    assert [each.text for each in shown] == ["a cause"] * MAX_NOTES


def test_backend_whose_servers_have_gone_is_not_blamed_on_the_service_name():
    def removal(at, member, backend):
        return PastChange(
            at, "", "removed", ChangeDetails(Change(member, Reason.LEFT, backend=backend), (), 0, Health.UP)
        )

    empty = replace(WEB, healthy=0, serving=0)
    changes = [removal(9, "c", "api"), removal(8, "b", "web"), removal(7, "a", "web")]
    [note] = backend_findings(empty, changes, 20)
    assert "the last server, on b, was removed 12 s ago (left); read the logs" in note.note
    [note] = backend_findings(empty, changes[:1], 20)
    assert "no agent has offered a service of exactly that name" in note.note


@pytest.mark.parametrize(
    ("state", "code", "status", "expected"),
    [
        (CheckState.REFUSED, "L4CON", None, "nothing accepts connections at 10.0.0.1:80"),
        (CheckState.UNREACHABLE, "L4TOUT", None, "firewall"),
        (CheckState.FAILED, "SOCKERR", None, "TLS or the PROXY protocol, or this host lacks a route"),
        (CheckState.FAILED, "L7RSP", None, "TLS"),
        (CheckState.FAILED, "NEW", None, "log"),
        (CheckState.FAILED, "L7STS", 400, "GET /up gets status 400 for the Host a.example"),
        (CheckState.FAILED, "L7STS", 421, "does not allow that Host"),
        (CheckState.FAILED, "L7STS", 403, "login"),
        (CheckState.FAILED, "L7STS", None, "the health check fails"),
        (CheckState.FAILED, "L7RSP", 200, "the health check fails"),
        (CheckState.FAILED, "L7STS", 404, "lacks that path"),
        (CheckState.FAILED, "L7STS", 401, "login"),
        (CheckState.SLOW, "L7TOUT", None, "waits for a dependency, or the network drops"),
        (CheckState.REFUSED, "L4CON", None, "connections at 10.0.0.1:80; run 'gossip doctor' on a"),
        (CheckState.FAILED, "L7STS", 429, "rate limiter"),
        (CheckState.FAILED, "L7STS", 500, "database"),
    ],
)
def test_servers_that_fail_alike_share_a_note(state, code, status, expected):
    config = parse_config(b"backend web\n option httpchk GET /up?token=secret HTTP/1.1 a.example\n")
    check = Check(state, code=code, http_status=status)
    failed = [(Server(name, name, "web", "10.0.0.1", 80, 1, 1), check) for name in "ab"]
    [note] = check_findings(failed, config.proxies)
    assert note.note.startswith("web on a and b: ")
    assert expected in note.note


@pytest.mark.parametrize(("undone_at", "now", "count"), [(None, 0, 0), (5, 604, 1), (5, 605, 0)])
def test_undone_edit_has_a_note_for_ten_minutes(undone_at, now, count):
    assert [note.kind for note in edit_findings(undone_at, now)] == ["manual edit"] * count


def test_note_assumes_the_default_request_while_the_configuration_is_unknown():
    check = Check(CheckState.FAILED, code="L7STS", http_status=400)
    [note] = check_findings([(Server("a", "a", "web", "10.0.0.1", 80, 1, 1), check)], {})
    assert "OPTIONS / gets status 400 without a Host header" in note.note


@pytest.mark.parametrize(
    ("ejected", "text"), [(set(), "requests pile up at a"), ({A}, "a ejected for being slow")]
)
def test_slow_server_is_a_warning(ejected, text):
    findings = JudgeReport(backlogs={A: 40, ServerName("api", "b"): 40})
    [web] = health_of(["web"], VIEW, ejected=ejected, report=findings)
    assert web.line == ("warning", f"web: 1 of 1 server healthy, {text}")


def test_ejected_server_without_a_backlog_has_failed_requests():
    [web] = health_of(["web"], VIEW, ejected={A})
    assert web.line.text.endswith("a ejected for failing requests")


def test_note_on_an_ejected_slow_server_has_no_reason_to_keep_it():
    [note] = slow_server_findings(JudgeReport(backlogs={A: 40}))
    assert note.note.endswith("check its CPU, disk and dependencies")


def test_note_says_why_a_slow_server_is_not_ejected():
    [note] = slow_server_findings(JudgeReport({A: Kept.PARTIAL}, backlogs={A: 40}))
    assert "40 waiting requests" in note.note
    assert "eject = true in [lb.backend.web]" in note.note


@pytest.mark.parametrize(("previous", "now", "count"), [("up", 600, 1), ("up", 601, 0), ("drained", 600, 0)])
def test_three_recent_outages_in_rotation_are_flapping(previous, now, count):
    events = [ServerEvent(at, A, ServerState.DOWN, ServerState(previous), "") for at in (1, 2, 3)]
    assert len(list(flapping_findings(events, now))) == count


def test_three_drains_are_no_flapping():
    events = [ServerEvent(at, A, ServerState.DRAINED, ServerState.UP, "") for at in (1, 2, 3)]
    assert list(flapping_findings(events, 4)) == []


def routing(routes: dict[str, str], password: str = ""):
    rules = f" acl lb.password var(x) {password}\n http-request auth unless lb.password\n" if password else ""
    return summarize_routing(routes, parse_config(f"backend web\n{rules}".encode()).proxies)


def test_summary_depends_neither_on_a_password_nor_on_the_order_of_routes():
    assert routing({"a": "web", "b": "web"}, "one") == routing({"b": "web", "a": "web"}, "two")


def test_only_peers_with_another_summary_get_a_note():
    own = routing({"a": "web"}, "one")
    peers = {"same": own, "open": routing({"a": "web"}), "other": routing({"b": "web"}, "one"), "own": None}
    responses = {name: json.encode(each) for name, each in peers.items()} | {"old": b"ok web: healthy\n"}
    assert [note.note.partition(":")[0] for note in routing_findings(own, responses)] == [
        "open has different password-protected paths",
        "other has different routes",
    ]


def test_network_is_not_blamed_if_all_hosts_refuse_connections():
    state = PolicyState(PolicyPhase.HELD, "minority")
    assert "network" in waits_and_remedies(state, [Health.REFUSED, Health.DOWN])[1]
    assert "network" not in waits_and_remedies(state, [Health.REFUSED])[1]


def merged(backend, *others):
    return with_backends([backend], [*others, *backend_findings(backend, [], 0)], lambda _: 7)


def test_failing_server_is_one_finding_with_its_cause_and_remedy():
    facts = {"failing": ("a",), "sending_5xx": ("a",), "kept": {"a": Kept.OFF}, "recent": Responses(9, 3)}
    found = merged(replace(WEB, is_failing=True, **facts))
    remedy = "read its log on a; a is not ejected, because ejection is off for it"
    text, cause = "web: 33% of recent requests failed, at a", "web: the application sends 5xx"
    assert found == (FindingRow("failed requests", "web", text, remedy, Severity.CRITICAL, cause, 7, True),)
    assert [(row.backend, row.text) for row in notes(found)] == [("web", f"{cause}; {remedy}")]


@pytest.mark.parametrize(
    ("kind", "subject", "count"),
    [("connection", "web", 1), ("connection", "api", 2), ("flapping", "web", 2), ("peer settings", "web", 2)],
)
def test_backend_takes_only_a_cause_that_explains_it(kind, subject, count):
    assert len(merged(replace(WEB, down=1), FindingRow(kind, subject, "a cause"))) == count


def test_servers_that_stay_for_the_same_reason_share_it():
    [finding] = merged(replace(WEB, failing=("a", "b"), kept=dict.fromkeys("ab", Kept.NEEDED)))
    assert (
        finding.note == "web: a is not ejected, because too few servers would remain; the same applies to b"
    )


def test_slow_server_that_fails_too_has_its_reason_to_stay_once():
    report = JudgeReport({A: Kept.LIMIT}, backlogs={A: 40})
    backend = replace(WEB, failing=("a",), backlogged=("a",), kept={"a": Kept.LIMIT})
    found = merged(backend, *slow_server_findings(report))
    assert str(found).count("not ejected") == 1


def test_only_three_findings_are_in_the_headline_and_only_likely_causes_are_notes():
    warnings = [FindingRow("cluster", "", str(n), "a remedy", Severity.WARNING) for n in range(4)]
    found = merged(WEB, FindingRow("flapping", "web", "f"), FindingRow("network", "", "n"), *warnings)
    assert [each.text for each in found if each.is_in_headline] == ["0", "1", "2"]
    assert [row.text for row in notes(found)] == ["n", "f"]


def test_a_health_check_that_passes_with_a_redirect_has_a_remedy():
    [finding] = backend_findings(replace(WEB, has_only_redirects=True), [], 0.0)
    assert (finding.kind, finding.subject) == ("backend", "web")
    assert "a redirect passes the health check" in finding.text
    assert finding.remedy.startswith("set health_check to a path")
