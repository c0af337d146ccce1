"""What HAProxy's status text and check status mean."""

import pytest
import trio

from lb.haproxy.api import show_stat
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.config.parser import WAIT_NAME
from lb.policy.health import Health
from lb.policy.view import NO_BACKEND, AttemptCounters, BackendView, ServerView, Traffic
from tests.unit.lb.haproxy.api.views import A, B, row, servers


@pytest.mark.parametrize(
    ("columns", "traffic", "health"),
    [
        (row("UP", "L4OK"), Traffic.ACTIVE, Health.UP),
        (row("UP 1/3", "L4CON", last_chk="Connection refused"), Traffic.ACTIVE, Health.UP),
        (row("UP 0/5", "* L4CON", last_chk="Connection refused"), Traffic.DOWN, Health.REFUSED),
        (row("DRAIN -1/3", "* L7STS"), Traffic.DOWN, Health.DOWN),
        (row("UP 0/5", "INI"), Traffic.ACTIVE, Health.UNKNOWN),
        (row("UP 1/2", "* L7TOUT"), Traffic.ACTIVE, Health.DOWN),  # it may be kept only for lack of another
        (row("UP", "INI"), Traffic.ACTIVE, Health.UNKNOWN),
        (row("no check"), Traffic.ACTIVE, Health.UNCHECKED),
        (row("UP", "L4OK", weight=0), Traffic.NO_WEIGHT, Health.EXCLUDED),
        (row("no check", weight=0), Traffic.NO_WEIGHT, Health.IDLE),
        (row("DRAIN", "L4OK"), Traffic.DRAINED, Health.DRAINED),
        (row("DRAIN", "INI"), Traffic.DRAINED, Health.IDLE),  # as just after a reload
        (row("NOLB", "L7OKC"), Traffic.DRAINED, Health.EXCLUDED),
        (row("MAINT", "L4OK"), Traffic.MAINTENANCE, Health.DOWN),
        (row("DOWN", "L4CON", last_chk="Connection refused"), Traffic.DOWN, Health.REFUSED),
        (row("DOWN", "L4CON", last_chk="ECONNREFUSED returned by OS"), Traffic.DOWN, Health.REFUSED),
        (row("DOWN", "L4CON", last_chk="No route to host"), Traffic.DOWN, Health.DOWN),
        (row("DOWN", "L4TOUT"), Traffic.DOWN, Health.DOWN),
        (row("DOWN", "L7STS", last_chk="Database refused"), Traffic.DOWN, Health.DOWN),
    ],
)
def test_traffic_and_health_follow_from_the_status_and_the_last_check(columns, traffic, health):
    server = servers(columns)[A]
    assert (server.traffic, server.health) == (traffic, health)


@pytest.mark.parametrize(
    ("columns", "flags"),
    [
        (row("UP", "L7OK", check_code=200), {"is_http"}),
        (row("UP", "* L7OK", check_code=301), {"is_http", "is_redirect", "is_running"}),
        (row("UP 1/2", "L7STS", check_code=301), {"is_http", "has_failed", "is_changing"}),
        (row("DOWN", "L4TOUT"), {"has_failed", "has_timed_out"}),
        (row("DOWN (agent)", "L4OK"), {"is_agent_down"}),
        (row("MAINT (via web/b)"), set()),
    ],
)
def test_check_describes_the_last_result(columns, flags):
    check = servers(columns)[A].check
    names = [
        "is_http",
        "is_redirect",
        "is_running",
        "is_changing",
        "is_agent_down",
        "has_failed",
        "has_timed_out",
    ]
    assert {name for name in names if getattr(check, name)} == flags


@pytest.mark.parametrize(
    ("description", "now", "health"),
    [
        ("Connection refused", row("DOWN", "* L4CON"), Health.REFUSED),
        ("Connection refused", row("UP 1/3", "* L4CON"), Health.UP),
        ("Connection refused", row("DOWN", "L4CON", last_chk="No route to host"), Health.DOWN),
        ("Connection refused", row("DOWN", "* L4TOUT"), Health.DOWN),
        ("No route to host", row("DOWN", "* L4CON"), Health.DOWN),
    ],
)
def test_running_check_keeps_an_earlier_refusal(description, now, health):
    earlier = servers(row("UP 2/3", "L4CON", last_chk=description))
    new_server = row("DOWN", "* L4CON")
    found = servers(now, new_server, earlier=earlier)
    assert (found[A].health, found[B].health) == (health, Health.DOWN)
    assert health is not Health.REFUSED or found[A].check.reason == description


def test_response_that_is_not_a_table_is_an_error():
    with pytest.raises(HAProxyError, match="is not a table"):
        trio.run(show_stat.parse, "Permission denied\nTry again\n")


def test_queued_requests_count_as_in_flight():
    assert servers(row("DRAIN", scur=2, qcur=3))[A].requests == 5


def test_queued_requests_are_also_counted_separately():
    assert servers(row("UP", scur=2, qcur=3))[A].queued == 3


def test_each_column_reaches_its_field():
    columns = {"pxname": "web", "svname": "a", "status": "UP", "scur": 1, "addr": "10.0.0.1:80", "weight": 2}
    columns |= {
        "throttle": 3,
        "lastchg": 4,
        "bck": 1,
        "cookie": "a",
        "hrsp_1xx": 5,
        "hrsp_5xx": 6,
        "stot": 90,
    }
    columns |= {"wretr": 7, "wredis": 8, "econ": 9, "eresp": 10, "srv_abrt": 11, "cli_abrt": 12}
    table = f"# {','.join(columns)}\n{','.join(map(str, columns.values()))}\n"
    found, backends = trio.run(show_stat.parse, table)
    assert backends == {}
    assert found[A] == ServerView(
        Traffic.BACKUP,
        Health.UNCHECKED,
        found[A].check,
        address="10.0.0.1:80",
        weight=2,
        slow_start=3,
        requests=1,
        responses=11,
        errors=6,
        status="UP",
        unchanged_for=4,
        is_backup=True,
        cookie="a",
        has_upgrades=True,
        attempts=AttemptCounters(
            started=90,
            retried=7,
            redispatched=8,
            informational=5,
            faults=19,
            server_aborts=11,
            client_aborts=12,
        ),
    )


@pytest.mark.parametrize(("cell", "seconds"), [(1500, 1.5), (0, 0), ("", None)])
def test_response_time_is_in_seconds(cell, seconds):
    assert servers(row("UP", rtime=cell))[A].response_time == seconds


def parse_counters(*rows):
    header = "# pxname,svname,type,stot,hrsp_3xx,hrsp_4xx,hrsp_5xx,status,scur"
    return trio.run(show_stat.parse, "\n".join((header, *(f"{each},UP,0" for each in rows))))


def test_only_http_backends_have_counters_and_a_frontend_is_not_a_server():
    found, backends = parse_counters(
        "www,FRONTEND,0,90,4,30,9", "web,BACKEND,1,50,1,10,2", "db,BACKEND,1,5,,,"
    )
    assert (found, backends.keys()) == ({}, {"web", NO_BACKEND})
    assert backends[NO_BACKEND] == BackendView(30, 7, started=90, client_errors=20, redirects=3)


def test_backend_that_counts_ahead_of_its_frontend_causes_no_negative_count():
    _, backends = parse_counters("www,FRONTEND,0,0,0,0,0", "web,BACKEND,1,3,1,1,1")
    assert backends[NO_BACKEND] == BackendView()


def test_response_to_a_request_that_has_waited_counts_once():
    _, backends = parse_counters("web,BACKEND,1,12,2,4,6", f"web,{WAIT_NAME},2,6,1,2,3")
    web = backends["web"]
    assert (web.responses, web.redirects, web.client_errors, web.errors) == (6, 1, 2, 3)
