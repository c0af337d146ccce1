"""Which servers are silent, by two looks at HAProxy's statistics."""

import pytest

from lb.haproxy.api.statistics import ServerStatistics
from lb.haproxy.config.parser import ServerName
from lb.haproxy.failover.stall_detector import STALL_THRESHOLD, StallDetector

WEB = ServerName("web", "a")


def row(sessions: int, answers: int | None, status: str = "UP") -> dict[ServerName, ServerStatistics]:
    return {WEB: ServerStatistics(status, sessions, answers=answers)}


def test_requests_without_any_answer_make_a_server_silent_from_the_first_look_on() -> None:
    silence = StallDetector()
    assert silence.update(row(1, 7), 10.0) == {}
    assert silence.update(row(5, 7), 10.0 + STALL_THRESHOLD / 2) == {}
    assert silence.update(row(5, 7), 10.0 + STALL_THRESHOLD) == {WEB: 10.0}


@pytest.mark.parametrize(
    "between", [row(2, 8), row(0, 7), {}], ids=["an answer", "no request", "a new worker without it"]
)
def test_silence_begins_anew_after(between: dict[ServerName, ServerStatistics]) -> None:
    silence = StallDetector()
    silence.update(row(1, 7), 10.0)
    silence.update(between, 11.0)
    assert silence.update(row(1, 8 if between == row(2, 8) else 7), 11.0 + STALL_THRESHOLD / 2) == {}


@pytest.mark.parametrize("idle", [row(0, 7), row(3, None)], ids=["without requests", "in TCP mode"])
def test_a_server_that_owes_no_answer_is_not_silent(idle: dict[ServerName, ServerStatistics]) -> None:
    silence = StallDetector()
    assert [silence.update(idle, now) for now in (1.0, 100.0)] == [{}, {}]


def test_a_server_is_silent_as_soon_as_it_is_down_and_since_its_last_answer() -> None:
    silence = StallDetector()
    silence.update(row(1, 7), 10.0)
    assert silence.update(row(1, 7, "DOWN 1/2"), 10.1) == {WEB: 10.0}
    assert silence.update(row(1, 8, "DOWN"), 10.2) == {WEB: 10.2}


def test_idle_is_who_has_no_request_and_had_none_since_the_last_look() -> None:
    silence = StallDetector()
    seen = []
    for found in (row(0, 7), row(0, 7), row(1, 7), row(0, 8), row(0, 8)):
        silence.update(found, 1.0)
        seen.append(silence.is_idle)
    assert seen == [False, True, False, False, True]
