"""Detection of stalled servers from successive samples of HAProxy's statistics."""

import pytest

from lb.policy.traffic.stalls import QUIET_GAP, STALL_THRESHOLD, StallDetector
from lb.policy.view import ServerName, Servers, ServerView, Traffic

WEB = ServerName("web", "a")


def row(sessions: int, answers: int | None, traffic: Traffic = Traffic.ACTIVE) -> Servers:
    return {WEB: ServerView(traffic, requests=sessions, responses=answers)}


def test_stall_starts_at_the_first_sample_with_unanswered_requests() -> None:
    detector = StallDetector()
    assert detector.update(row(1, 7), 10.0) == {}
    assert detector.update(row(5, 7), 10.0 + STALL_THRESHOLD / 2) == {}
    assert detector.update(row(5, 7), 10.0 + STALL_THRESHOLD) == {WEB: 10.0}


@pytest.mark.parametrize(
    "between", [row(2, 8), row(0, 7), {}], ids=["a response", "no request", "a new worker without the server"]
)
def test_stall_timer_is_reset(between: Servers) -> None:
    detector = StallDetector()
    detector.update(row(1, 7), 10.0)
    detector.update(between, 11.0)
    assert detector.update(row(1, 8 if between == row(2, 8) else 7), 11.0 + STALL_THRESHOLD / 2) == {}


@pytest.mark.parametrize("idle", [row(0, 7), row(3, None)], ids=["without requests", "in TCP mode"])
def test_server_that_owes_no_response_is_not_stalled(idle: Servers) -> None:
    detector = StallDetector()
    assert [detector.update(idle, now) for now in (1.0, 100.0)] == [{}, {}]


def test_down_server_is_stalled_immediately_and_since_its_last_response() -> None:
    detector = StallDetector()
    detector.update(row(1, 7), 10.0)
    assert detector.update(row(1, 7, Traffic.DOWN), 10.1) == {WEB: 10.0}
    assert detector.update(row(1, 8, Traffic.DOWN), 10.2) == {WEB: 10.2}


def test_detector_is_idle_if_there_were_no_requests_since_the_last_sample() -> None:
    detector = StallDetector()
    seen = []
    for found in (row(0, 7), row(0, 7), row(1, 7), row(0, 8), row(0, 8)):
        detector.update(found, 1.0)
        seen.append(detector.is_idle)
    assert seen == [False, True, False, False, True]


@pytest.mark.parametrize(("gap", "is_stalled"), [(QUIET_GAP, True), (QUIET_GAP / 2, False)])
def test_first_request_after_a_long_gap_between_idle_samples_is_stalled_at_once(gap, is_stalled) -> None:
    detector = StallDetector()
    detector.update(row(0, 7), -1.0)
    detector.update(row(0, 7), 0.0)
    assert detector.update(row(1, 7), gap) == ({WEB: gap} if is_stalled else {})
    assert detector.update(row(1, 8), 2 * gap) == {}
