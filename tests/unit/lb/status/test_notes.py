"""Each note follows from its facts, and ordinary traffic has none."""

import pytest
from msgspec import json
from msgspec.structs import replace

from lb.decision_log import waits_and_remedies
from lb.haproxy.config.parsed_config import parse_config
from lb.policy.decision import Change, ChangeDetails, PolicyPhase, PolicyState, Reason
from lb.policy.error_rate import ErrorRates
from lb.policy.health import Health
from lb.policy.plan import Server
from lb.policy.traffic.findings import Findings, Kept, ShortOutage
from lb.policy.view import Check, CheckState, Responses, ServerName, ServerView, Traffic, WorkerView
from lb.status.backends import BackendJudge
from lb.status.notes import check_notes, finding_notes, flapping_notes, traffic_notes
from lb.status.peer_routing import routing_notes, summarize_routing
from lb.status.recent_changes import PastChange
from lb.status.server_history import ServerEvent, ServerState

A = ServerName("web", "a")
VIEW = WorkerView(servers={A: ServerView(Traffic.ACTIVE)})
[WEB] = BackendJudge(ErrorRates()).health(["web"], VIEW, set(), 0)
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
        (Responses(), {"healthy": 0, "serving": 0}, "has no servers"),
        (Responses(), {"healthy": 0, "serving": 0, "down": 1}, None),
        (Responses(), {"healthy": 0, "serving": 0, "is_in_maintenance": True}, None),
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
    notes = traffic_notes([replace(WEB, recent=sent, from_servers=sent, **facts)], [], 0)
    assert [str(expected) in note.text for note in notes] == ([True] if expected else [])


def test_backend_whose_servers_have_gone_is_not_blamed_on_the_service_name():
    def removal(at, member, backend):
        return PastChange(
            at, "", "removed", ChangeDetails(Change(member, Reason.LEFT, backend=backend), (), 0, Health.UP)
        )

    empty = replace(WEB, healthy=0, serving=0)
    changes = [removal(9, "c", "api"), removal(8, "b", "web"), removal(7, "a", "web")]
    [note] = traffic_notes([empty], changes, 20)
    assert "the last server, on b, was removed 12 s ago (left); read the logs" in note.text
    [note] = traffic_notes([empty], changes[:1], 20)
    assert "no agent has offered a service of exactly that name" in note.text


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
        (CheckState.FAILED, "L7STS", 429, "rate limiter"),
        (CheckState.FAILED, "L7STS", 500, "database"),
    ],
)
def test_servers_that_fail_alike_share_a_note(state, code, status, expected):
    config = parse_config(b"backend web\n option httpchk GET /up?token=secret HTTP/1.1 a.example\n")
    check = Check(state, code=code, http_status=status)
    failed = [(Server(name, name, "web", "10.0.0.1", 80, 1, 1), check) for name in "ab"]
    [note] = check_notes(failed, config.proxies)
    assert note.text.startswith("web on a and b: ")
    assert expected in note.text


def test_note_assumes_the_default_request_while_the_configuration_is_unknown():
    check = Check(CheckState.FAILED, code="L7STS", http_status=400)
    [note] = check_notes([(Server("a", "a", "web", "10.0.0.1", 80, 1, 1), check)], {})
    assert "OPTIONS / gets status 400 without a Host header" in note.text


@pytest.mark.parametrize(
    ("ejected", "text"), [(set(), "requests pile up at a"), ({A}, "a ejected for being slow")]
)
def test_slow_server_is_a_warning(ejected, text):
    findings = Findings(backlogs={A: 40, ServerName("api", "b"): 40})
    [web] = BackendJudge(ErrorRates()).health(["web"], VIEW, set(), 0, ejected, findings)
    assert web.line == ("warning", f"web: 1 of 1 server healthy, {text}")


def test_ejected_server_without_a_backlog_has_failed_requests():
    [web] = BackendJudge(ErrorRates()).health(["web"], VIEW, set(), 0, {A})
    assert web.line.text.endswith("a ejected for failing requests")


def test_note_on_an_ejected_slow_server_has_no_reason_to_keep_it():
    [note] = finding_notes(Findings(backlogs={A: 40}), 0)
    assert note.text.endswith("check its CPU, disk and dependencies")


def test_slow_server_and_short_outage_have_notes():
    findings = Findings({A: Kept.OFF}, backlogs={A: 40}, short_outages={"web": ShortOutage(10, 2, 131)})
    slow, outage = (note.text for note in finding_notes(findings, 15))
    assert "40 waiting requests" in slow
    assert "eject = true" in slow
    assert outage.startswith("web: 5 s ago, 131 requests failed while no server was up for 2 s; to let")


@pytest.mark.parametrize(("previous", "now", "notes"), [("up", 600, 1), ("up", 601, 0), ("drained", 600, 0)])
def test_three_recent_outages_in_rotation_are_flapping(previous, now, notes):
    events = [ServerEvent(at, A, ServerState.DOWN, ServerState(previous), "") for at in (1, 2, 3)]
    assert len(list(flapping_notes(events, now))) == notes


def test_three_drains_are_no_flapping():
    events = [ServerEvent(at, A, ServerState.DRAINED, ServerState.UP, "") for at in (1, 2, 3)]
    assert list(flapping_notes(events, 4)) == []


def routing(routes: dict[str, str], password: str = ""):
    rules = f" acl lb.password var(x) {password}\n http-request auth unless lb.password\n" if password else ""
    return summarize_routing(routes, parse_config(f"backend web\n{rules}".encode()).proxies)


def test_summary_depends_neither_on_a_password_nor_on_the_order_of_routes():
    assert routing({"a": "web", "b": "web"}, "one") == routing({"b": "web", "a": "web"}, "two")


def test_only_peers_with_another_summary_get_a_note():
    own = routing({"a": "web"}, "one")
    peers = {"same": own, "open": routing({"a": "web"}), "other": routing({"b": "web"}, "one"), "own": None}
    responses = {name: json.encode(each) for name, each in peers.items()} | {"old": b"ok web: healthy\n"}
    assert [note.text.partition(":")[0] for note in routing_notes(own, responses)] == [
        "open has different password-protected paths",
        "other has different routes",
    ]


def test_network_is_not_blamed_if_all_hosts_refuse_connections():
    state = PolicyState(PolicyPhase.HELD, "minority")
    assert "network" in waits_and_remedies(state, [Health.REFUSED, Health.DOWN])[1]
    assert "network" not in waits_and_remedies(state, [Health.REFUSED])[1]
