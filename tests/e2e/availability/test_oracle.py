"""Edge cases of the oracle's rules. The availability test is only as reliable as these rules."""

from math import inf

import pytest

from tests.e2e.availability.oracle import CLOSE_TIME, DETECTION_TIME, REACTION_TIME, Record, Span
from tests.support.load import Exchange

NOON = 1000.0


def failed(kind: str = "GET", start: float = NOON, end: float = NOON + 0.1, server: str = "") -> Exchange:
    return Exchange(kind, start, end, server=server, problem="503")


def site(*servers: str, pool: str = "web") -> Record:
    """Return a record of servers that have been in rotation for a long time."""
    record = Record()
    for name in servers:
        record.up.append(Span(name, pool, 0.0))
        record.duty.append(Span(name, pool, 0.0))
    return record


def kill(record: Record, server: str, at: float) -> None:
    for span in (*record.up, *record.duty):
        if span.server == server:
            span.until, span.killed = at, True


def test_failure_while_a_server_is_up_is_not_excused() -> None:
    assert not site("a").excuse(failed())


def test_server_in_another_backend_does_not_count() -> None:
    assert site("a", pool="db").excuse(failed()) == "no server was up"
    assert not site("a", pool="db").excuse(failed("TCP"))


def test_two_servers_that_were_up_in_turn_do_not_count_as_one() -> None:
    record = site("a", "b")
    record.up[0].until = NOON + 0.05
    record.up[1].since = NOON + 0.04
    assert record.excuse(failed()) == "no server was up"


def test_failure_is_not_excused_because_all_agents_are_down() -> None:
    record = site("a", "b")
    for span in record.duty:
        span.until = NOON - 1
    assert not record.excuse(failed())


@pytest.mark.parametrize("kind", ["POST", "upload", "gRPC", "TCP"])
def test_only_retryable_requests_must_survive_a_killed_server(kind: str) -> None:
    record = Record()
    for pool in ("web", "rpc", "db"):
        record.up += [Span("a", pool, 0.0, NOON + 0.05, killed=True), Span("b", pool, 0.0)]
        record.duty.append(Span("b", pool, 0.0))
    assert "killed" in record.excuse(failed(kind))
    assert not record.excuse(failed())
    later = NOON + 0.06 + CLOSE_TIME
    assert not record.excuse(failed(kind, start=later, end=later + 0.1))


def test_long_connection_may_close_only_when_its_server_stops() -> None:
    record = site("a", "b")
    record.up[0].until = NOON
    told = failed("web socket, message", start=NOON - 0.5, end=NOON, server="a")
    assert record.excuse(told) == "the connection ended with its server"
    told.server = "b"
    assert not record.excuse(told)


@pytest.mark.parametrize(("connected", "is_excused"), [(NOON - 12, True), (NOON - 8, False)])
def test_idle_connection_is_lost_only_if_it_is_older_than_haproxy(connected: float, is_excused: bool) -> None:
    record = site("a")
    record.away.append(Span("", "", NOON - 10, NOON - 9))
    message = failed("web socket, message", server="a")
    message.connected = connected
    assert bool(record.excuse(message)) is is_excused


@pytest.mark.parametrize(("joined", "is_faulty"), [(REACTION_TIME + 1, True), (REACTION_TIME - 1, False)])
def test_after_a_crash_a_new_server_needs_time_to_be_noticed(joined: float, is_faulty: bool) -> None:
    record = site("a")
    kill(record, "a", NOON - 0.5)
    record.up.append(Span("b", "web", NOON - 0.5 - joined))
    record.duty.append(Span("b", "web", NOON - 0.5 - joined))
    assert bool(record.excuse(failed())) is not is_faulty
    record.up[0].killed = False  # it has left, and could have waited
    assert not record.excuse(failed())


@pytest.mark.parametrize(
    ("later", "is_faulty"), [(DETECTION_TIME - 0.1, False), (DETECTION_TIME + 0.1, True)]
)
def test_server_may_leave_before_the_crash_of_another_is_detected(later: float, is_faulty: bool) -> None:
    record = site("a", "b")
    kill(record, "a", NOON - 1.2)
    record.duty[1].until = NOON - 1.2 + later
    assert bool(record.excuse(failed())) is not is_faulty


def test_a_site_that_was_down_needs_time_to_come_up() -> None:
    record = site("a")
    record.up[0].until = NOON - 60
    record.up.append(Span("b", "web", NOON - REACTION_TIME + 1))
    assert record.excuse(failed())
    record.up[1].since = NOON - REACTION_TIME - 1
    assert not record.excuse(failed())


def test_server_may_leave_after_its_wait_for_a_replacement_times_out() -> None:
    record = site("a")
    record.up[0].until = NOON - 1
    record.up.append(Span("b", "web", NOON - 2))
    assert not record.excuse(failed())
    record.up[0].waited = True
    assert record.excuse(failed())


def test_crashed_servers_that_return_need_as_long_as_new_servers() -> None:
    record = site("a", "b")
    kill(record, "a", NOON - 2)
    kill(record, "b", NOON - 2)
    record.up.append(Span("a", "web", NOON - 0.1))
    assert record.excuse(failed())


def test_server_may_change_its_backend_before_it_stops() -> None:
    record = site("a", "b")
    record.up[0].until = NOON - 60
    record.up.append(Span("a", "db", NOON - 60, NOON))
    assert record.excuse(failed("web socket, message", start=NOON + 0.1, end=NOON + 0.1, server="a"))


def test_server_added_during_a_freeze_counts_only_after_the_freeze() -> None:
    record = site()
    record.frozen.append(Span("", "", NOON - 10))
    record.up.append(Span("new", "web", NOON - 5))
    record.duty.append(Span("new", "web", NOON - 5))
    assert record.excuse(failed())
    record.frozen[0].until = NOON - REACTION_TIME - 0.1
    assert not record.excuse(failed())


def test_server_that_changes_backend_during_a_freeze_counts_as_new() -> None:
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
    record.blind[0].until = NOON - REACTION_TIME - 0.1
    assert not record.excuse(failed())


def test_failures_are_excused_while_haproxy_is_stopped() -> None:
    record = site("a")
    record.away.append(Span("", "", NOON - 1, NOON + 0.05))
    assert record.excuse(failed()) == "HAProxy was stopped meanwhile"
    assert record.excuse(failed("web socket, message", start=NOON + 0.5, end=NOON + 0.5, server="a"))
    assert not record.excuse(failed(start=NOON + 0.06, end=inf))
