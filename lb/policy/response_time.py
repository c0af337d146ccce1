"""Recovers a server's recent response time from the load balancer's moving average. No I/O.

HAProxy reports only an average of the time until a response's header. It is the mean of all responses at
first, and later a moving average of about the last 512. On a quiet site, that average lags by hours. But
its change between two readings shows how long the responses between those readings took.

The average is rounded to a millisecond. So the fewer responses are new, the less precise the result is.

With several thread groups, each group begins to let the average move after its own 512th response. Until
then, its responses inflate the average. HAProxy does not report the groups' counts, so the time is unknown
until the groups that may still be that young can have only a small share of the responses.
"""

from typing import NamedTuple

from lb.policy.view import RESPONSE_TIME_WINDOW, Responses, ServerView

RESOLUTION = 0.001
"""Seconds to which the average is rounded."""
MAX_RELATIVE_ERROR = 0.2


class ResponseTime(NamedTuple):
    """The mean seconds until a response's header. Sometimes only an upper bound is known."""

    seconds: float
    is_upper_bound: bool = False


def remaining_share(new_responses: int) -> float:
    """Return the share of the moving average that `new_responses` leave to the earlier responses."""
    return float((1 - 1 / RESPONSE_TIME_WINDOW) ** new_responses)


def time_between(
    before: ServerView, after: ServerView, finished: int, thread_groups: int = 1
) -> tuple[float, float]:
    """Return a number of responses between two views of a server, and the sum of their seconds.

    A response enters the average only at its end. So the caller counts the `finished` responses, which
    leaves out streams that are still open. Of very many responses, only the latest are in the result.
    """
    # A share p of responses from young groups raises the result by p / (1 - p).
    settled_at = RESPONSE_TIME_WINDOW * (thread_groups - 1) * (1 + 1 / MAX_RELATIVE_ERROR)
    is_inflated = (after.responses or 0) > RESPONSE_TIME_WINDOW and (before.responses or 0) < settled_at
    if after.response_time is None or is_inflated:
        return 0.0, 0.0
    averaged = min(finished, max(0, (after.responses or 0) - RESPONSE_TIME_WINDOW))
    remaining = remaining_share(averaged)
    count = (finished - averaged) * remaining + RESPONSE_TIME_WINDOW * (1 - remaining)
    return count, _sum_of_seconds(after) - _sum_of_seconds(before) * remaining


def estimate(recent: Responses, server: ServerView) -> ResponseTime | None:
    """Return the response time of the `recent` responses of `server`, or None if none has finished."""
    if not recent.timed or server.response_time is None:
        return None
    mean = max(0.0, recent.seconds / recent.timed)
    error = RESOLUTION * _weight(server) / recent.timed
    is_precise = error <= MAX_RELATIVE_ERROR * mean
    if is_precise or server.response_time < mean - error:
        return ResponseTime(mean)
    # The moving average is more precise, and the recent responses do not contradict it.
    if server.response_time <= mean + error:
        return ResponseTime(server.response_time)
    return ResponseTime(mean + error, is_upper_bound=True)


def _weight(server: ServerView) -> int:
    return min(server.responses or 0, RESPONSE_TIME_WINDOW)


def _sum_of_seconds(server: ServerView) -> float:
    return (server.response_time or 0.0) * _weight(server)
