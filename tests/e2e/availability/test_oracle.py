"""A verdict is only as good as its rules; these are the cases at their edges."""

from math import inf

import pytest

from tests.e2e.availability.clients import Failure
from tests.e2e.availability.oracle import DYING, REACTION, UNNOTICED, Record, Span

NOON = 1000.0


def failed(kind: str = "GET", start: float = NOON, end: float = NOON + 0.1, server: str = "") -> Failure:
    return Failure(kind, start, end, "status 503", server)


def site(*servers: str, pool: str = "web") -> Record:
    """Servers that have been in service for long."""
    record = Record()
    for name in servers:
        record.up.append(Span(name, pool, 0.0))
        record.duty.append(Span(name, pool, 0.0))
    return record


def kill(record: Record, server: str, at: float) -> None:
    for span in (*record.up, *record.duty):
        if span.server == server:
            span.until, span.killed = at, True


def test_a_failure_while_a_server_is_up_is_the_products() -> None:
    assert not site("a").excuse(failed())


def test_a_server_of_another_pool_could_not_have_answered() -> None:
    assert site("a", pool="db").excuse(failed()) == "no server was up"
    assert not site("a", pool="db").excuse(failed("TCP"))


def test_two_servers_that_were_up_in_turn_make_none_that_could_answer() -> None:
    record = site("a", "b")
    record.up[0].until = NOON + 0.05
    record.up[1].since = NOON + 0.04
    assert record.excuse(failed()) == "no server was up"


def test_agents_that_are_all_away_are_no_excuse() -> None:
    record = site("a", "b")
    for span in record.duty:
        span.until = NOON - 1
    assert not record.excuse(failed())


@pytest.mark.parametrize("kind", ["POST", "upload", "gRPC", "TCP"])
def test_only_what_may_be_repeated_survives_a_killed_server(kind: str) -> None:
    record = Record()
    for pool in ("web", "rpc", "db"):
        record.up += [Span("a", pool, 0.0, NOON + 0.05, killed=True), Span("b", pool, 0.0)]
        record.duty.append(Span("b", pool, 0.0))
    assert "killed" in record.excuse(failed(kind))
    assert not record.excuse(failed())
    later = NOON + 0.06 + DYING
    assert not record.excuse(failed(kind, start=later, end=later + 0.1))


def test_a_long_connection_ends_with_its_server_and_not_before() -> None:
    record = site("a", "b")
    record.up[0].until = NOON
    told = failed("web socket, message", start=NOON - 0.5, end=NOON, server="a")
    assert record.excuse(told) == "the connection ended with its server"
    told.server = "b"
    assert not record.excuse(told)


@pytest.mark.parametrize(("joined", "is_faulty"), [(REACTION + 1, True), (REACTION - 1, False)])
def test_a_death_leaves_time_to_notice_a_newcomer(joined: float, is_faulty: bool) -> None:
    record = site("a")
    kill(record, "a", NOON - 0.5)
    record.up.append(Span("b", "web", NOON - 0.5 - joined))
    record.duty.append(Span("b", "web", NOON - 0.5 - joined))
    assert bool(record.excuse(failed())) is not is_faulty
    record.up[0].killed = False  # it has left, and could have waited
    assert not record.excuse(failed())


@pytest.mark.parametrize(("later", "is_faulty"), [(UNNOTICED - 0.1, False), (UNNOTICED + 0.1, True)])
def test_a_server_may_leave_while_nobody_knows_of_the_other_ones_death(later: float, is_faulty: bool) -> None:
    record = site("a", "b")
    kill(record, "a", NOON - 1.2)
    record.duty[1].until = NOON - 1.2 + later
    assert bool(record.excuse(failed())) is not is_faulty


def test_a_site_that_was_down_needs_time_to_come_up() -> None:
    record = site("a")
    record.up[0].until = NOON - 60
    record.up.append(Span("b", "web", NOON - REACTION + 1))
    assert record.excuse(failed())
    record.up[1].since = NOON - REACTION - 1
    assert not record.excuse(failed())


def test_a_server_that_left_may_have_waited_in_vain() -> None:
    record = site("a")
    record.up[0].until = NOON - 1
    record.up.append(Span("b", "web", NOON - 2))
    assert not record.excuse(failed())
    record.up[0].waited = True
    assert record.excuse(failed())


def test_two_that_died_and_are_back_need_time_as_new_ones_do() -> None:
    record = site("a", "b")
    kill(record, "a", NOON - 2)
    kill(record, "b", NOON - 2)
    record.up.append(Span("a", "web", NOON - 0.1))
    assert record.excuse(failed())


def test_a_server_may_have_changed_its_pool_before_it_ends() -> None:
    record = site("a", "b")
    record.up[0].until = NOON - 60
    record.up.append(Span("a", "db", NOON - 60, NOON))
    assert record.excuse(failed("web socket, message", start=NOON + 0.1, end=NOON + 0.1, server="a"))


def test_a_server_that_comes_during_a_freeze_serves_after_it() -> None:
    record = site()
    record.frozen.append(Span("", "", NOON - 10))
    record.up.append(Span("new", "web", NOON - 5))
    record.duty.append(Span("new", "web", NOON - 5))
    assert record.excuse(failed())
    record.frozen[0].until = NOON - REACTION - 0.1
    assert not record.excuse(failed())


def test_a_server_that_changes_its_pool_during_a_freeze_is_new_in_it() -> None:
    record = site("a", pool="db")
    record.frozen.append(Span("", "", NOON - 10))
    record.up.append(Span("a", "web", NOON - 6))
    assert record.excuse(failed())


def test_without_gossip_lb_only_the_servers_that_haproxy_had_can_answer() -> None:
    record = site("old")
    record.blind.append(Span("", "", NOON - 10))
    assert not record.excuse(failed())
    record.up[0].since = NOON - 5  # it has restarted since
    assert record.excuse(failed())
    record.blind[0].until = NOON - REACTION - 0.1
    assert not record.excuse(failed())


def test_nobody_is_to_blame_while_haproxy_is_stopped() -> None:
    record = site("a")
    record.away.append(Span("", "", NOON - 1, NOON + 0.05))
    assert record.excuse(failed()) == "HAProxy was stopped meanwhile"
    assert record.excuse(failed("web socket, message", start=NOON + 0.5, end=NOON + 0.5, server="a"))
    assert not record.excuse(failed(start=NOON + 0.06, end=inf))
