"""The words for rates, response times and HAProxy's own responses."""

import pytest

from lb.status.model import TrafficRow
from lb.status.traffic_text import rate_text, time_text, traffic_text


def text_of(responses: int, **from_haproxy: int) -> str:
    row = TrafficRow(
        responses=responses,
        per_second=responses / 15,
        by_class={"3xx": responses},
        response_time=None,
        is_time_upper_bound=False,
        from_haproxy=from_haproxy,
    )
    return traffic_text(row)


def test_idle_backend_has_no_rate():
    assert text_of(0) == "no recent responses"


@pytest.mark.parametrize(("responses", "own", "is_mentioned"), [(90, 2, False), (90, 3, True), (2, 2, True)])
def test_fewer_than_three_own_responses_are_mentioned_only_if_there_are_no_others(
    responses, own, is_mentioned
):
    assert (f"{own} redirected" in text_of(responses, redirected=own)) is is_mentioned


def test_rate_has_two_digits_or_is_a_whole_number():
    assert list(map(rate_text, (0.067, 2.46, 1234.4))) == ["0.067", "2.5", "1234"]


def test_time_has_the_unit_that_fits_and_marks_an_upper_bound():
    assert list(map(time_text, (0.0004, 0.999, 1.0))) == ["<1 ms", "999 ms", "1 s"]
    assert time_text(0.04, is_upper_bound=True) == "<40 ms"
