"""Estimates how long requests wait on a server, and whether that is longer than usual.

HAProxy counts a late response as a success even if its client has gone, so overload shows only in the waiting
requests. The *delay* is the age of the oldest waiting request, assuming that the server responds in order.

Slow pages and long polls wait by design. The *usual* delay is therefore that of the first good response after
requests have begun to wait. Later, it follows a delay that falls or stays level, but not one that grows.
A delay that stays level while more requests fail is a full queue, and never becomes usual.

If long polls begin among quick requests, the first good response is a quick one, so the delay looks unusual.
But those quick responses *overtake* the waiting requests, and the server's response time stays low. In a
queue, it would rise with the delay. `Queue.confirmed_excess` leaves out a delay that was overtaken.
"""

from collections import deque
from math import inf
from typing import NamedTuple

from gossip.drain.comparison import NO_ATTEMPTS, Attempts
from gossip.drain.thresholds import MIN_EXCESS
from lb.policy.response_time import RESOLUTION, remaining_share
from lb.policy.view import RESPONSE_TIME_WINDOW, ServerView

MIN_WAITING = 3
"""Fewer waiting requests are no queue."""
NOTICEABLE_DELAY = 0.3
"""Seconds of unusual delay that show that a server has no room for more requests."""
PERIOD = 20.0
"""Seconds over which the delay is averaged. A queue that was empty for a whole period is forgotten."""
LEVEL_CHANGE = 0.25
"""The delay is level if its average changes by less than this share of its growth per period so far."""
USUAL_FACTOR = 1.3
"""The usual delay varies up to this factor."""
OVERTAKING_SHARE = 0.05
"""Responses overtake the waiting requests if they have slowed down by less than this share of the delay."""
MAX_QUICK_TIME = 0.5
"""Seconds. A higher average may come from earlier long polls, and must not hide the start of a queue."""
MAX_ARRIVALS = 600
"""Polls whose requests are remembered. At five polls a second, a delay is at most two minutes."""


class _Average(NamedTuple):
    """A server's response time in seconds, and all responses that the server has sent."""

    seconds: float
    responses: int


class Queue:
    """The requests that wait for their response header on one server."""

    def __init__(self, now: float) -> None:
        self.served_excess = 0.0  # `excess` at the last good response
        self.served_confirmed_excess = 0.0  # `confirmed_excess` at that response
        self._delay = 0.0
        self._usual = inf  # until the first good response
        self._ended = 0
        self._arrivals = deque[tuple[float, int]](maxlen=MAX_ARRIVALS)  # a time, and all requests until then
        self._used_at = self._period_began = now
        self._delays: list[float] = []  # of this period
        self._attempts = NO_ATTEMPTS  # of this period
        self._lowest_failure_rate = 1.0  # of any period
        self._unusual_periods = 1  # since the last usual period began
        self._last_average = inf
        self._before_excess: _Average | None = None  # when `excess` began
        self._overtaken = 0.0  # the longest delay since then that responses have overtaken

    @property
    def excess(self) -> float:
        """The seconds by which the delay exceeds the usual range."""
        return max(0.0, self._delay - USUAL_FACTOR * self._usual)

    @property
    def confirmed_excess(self) -> float:
        """The part of `excess` that has not built up while the server responded as quickly as before."""
        return max(0.0, self._delay - USUAL_FACTOR * max(self._usual, self._overtaken))

    def is_unused(self, now: float) -> bool:
        """Return whether the queue can be forgotten."""
        return now >= self._used_at + PERIOD

    def distrust(self) -> None:
        """Keep the current delay from becoming usual, because an ejection may have caused it."""
        self._last_average = inf

    def update(self, view: ServerView, waiting: int, ended: Attempts, now: float) -> None:
        """Take one poll, with the attempts that have `ended` since the previous poll."""
        arrivals, has_served = self._arrivals, ended.total > ended.failed
        if has_served and self._usual == inf:
            self._usual = self._delay
        self._ended += ended.total
        self._attempts += ended
        arrivals.append((now, self._ended + waiting))
        while arrivals and arrivals[0][1] < self._ended + MIN_WAITING:
            arrivals.popleft()
        if waiting >= MIN_WAITING:
            self._delay, self._used_at = now - arrivals[0][0], now
        else:
            self._delay = 0.0
            arrivals.clear()
        if view.response_time is not None and view.responses is not None:
            self._note_overtaking(_Average(view.response_time, view.responses), has_served=has_served)
        if has_served:
            self.served_excess, self.served_confirmed_excess = self.excess, self.confirmed_excess
            self._delays.append(self._delay)
            if now >= self._period_began + PERIOD:
                self._end_period(now)

    def _note_overtaking(self, latest: _Average, *, has_served: bool) -> None:
        before = self._before_excess
        if not self.excess:
            self._before_excess, self._overtaken = None, 0.0
        elif before is None or latest.responses <= before.responses:  # a reload resets the counters
            self._before_excess = latest
        elif has_served and _slowdown(before, latest) < OVERTAKING_SHARE * self._delay:
            self._overtaken = max(self._overtaken, self._delay)

    def _end_period(self, now: float) -> None:
        average = sum(self._delays) / len(self._delays)
        self._unusual_periods = self._unusual_periods + 1 if average > USUAL_FACTOR * self._usual else 1
        growth = (average - self._usual) / self._unusual_periods
        is_level = abs(average - self._last_average) < LEVEL_CHANGE * growth
        self._lowest_failure_rate = min(self._lowest_failure_rate, self._attempts.failure_rate)
        is_full = self._attempts.failure_rate > self._lowest_failure_rate + MIN_EXCESS
        if (is_level and not is_full) or average < self._usual:
            self._usual = average
        self._last_average = average
        self._period_began, self._delays, self._attempts = now, [], NO_ATTEMPTS


def _slowdown(before: _Average, latest: _Average) -> float:
    """Return the seconds by which the average response since `before` was slower than a quick response."""
    if latest.responses <= RESPONSE_TIME_WINDOW:
        earlier_weight = before.responses / latest.responses
    else:
        earlier_weight = remaining_share(latest.responses - before.responses)
    new_part = latest.seconds - RESOLUTION - earlier_weight * before.seconds
    return new_part / (1 - earlier_weight) - min(before.seconds, MAX_QUICK_TIME)
