"""Judges a step's figures, against the goals and against the last release."""

import math
from enum import StrEnum

from benchmarks.scorecard.figures import CANARY_PERCENT, Card, Count, Figures, Step
from benchmarks.scorecard.limits import LIMITS, MAX_CANARY_ERROR, MAX_IMBALANCE

COUNT_FACTOR = 2
STANDARD_DEVIATIONS = 3
TIME_FACTOR = 1.5
TIME_MARGIN = 2.0


class Fault(StrEnum):
    """A figure that is not good enough."""

    FAILED_REQUESTS = "failed requests"
    BROKEN_PAGES = "broken pages"
    TWO_TABS = "two tabs"
    STALL = "stall"
    SHARES = "shares"
    CANARY_SHARE = "canary share"
    UPDATE_TIME = "update time"
    UPDATE_RESULT = "update result"
    CACHE_MISSES = "cache misses"
    CHANGED_HEADERS = "changed headers"


def missed_goals(step: Step, figures: Figures) -> list[Fault]:
    """Return the figures that miss their goal, whatever the other site did."""
    limits = LIMITS[step]
    must_stop_update = step is Step.BAD_RELEASE
    is_missed = {
        Fault.FAILED_REQUESTS: figures.failed_requests.bad > limits.failed_requests,
        Fault.BROKEN_PAGES: figures.broken_pages.bad > limits.broken_pages,
        Fault.TWO_TABS: figures.broken_in_two_tabs.bad > limits.broken_in_two_tabs,
        Fault.STALL: figures.stall > limits.stall,
        Fault.UPDATE_TIME: figures.update_seconds > limits.update_seconds,
        Fault.SHARES: figures.imbalance > MAX_IMBALANCE,
        Fault.CANARY_SHARE: _canary_error(figures) > MAX_CANARY_ERROR,
        Fault.UPDATE_RESULT: figures.is_update_stopped != must_stop_update,
        Fault.CACHE_MISSES: figures.cache_misses.bad > 0,
        Fault.CHANGED_HEADERS: figures.changed_responses.bad > 0,
    }
    return [fault for fault in is_missed if is_missed[fault]]


def regressions(step: Step, ours: Figures, released: Figures) -> list[Fault]:
    """Return the figures that are clearly worse than the release's, even if they are within their limits."""
    limits = LIMITS[step]
    is_worse = {
        Fault.FAILED_REQUESTS: _is_more(ours.failed_requests, released.failed_requests),
        Fault.BROKEN_PAGES: _is_more(ours.broken_pages, released.broken_pages),
        Fault.TWO_TABS: _is_more(ours.broken_in_two_tabs, released.broken_in_two_tabs),
        Fault.STALL: limits.compares_stall and _is_longer(ours.stall, released.stall),
        Fault.UPDATE_TIME: _is_longer(ours.update_seconds, released.update_seconds),
    }
    return [fault for fault in is_worse if is_worse[fault]]


def failed_steps(ours: Card, released: Card) -> list[Step]:
    """Return the steps in which our site misses a goal, or is clearly worse than the release's site."""
    failed = []
    for step, figures in ours.items():
        faults = missed_goals(step, figures)
        if step in released:
            faults += regressions(step, figures, released[step])
        if faults:
            failed.append(step)
    return failed


def _canary_error(figures: Figures) -> float:
    return 0 if figures.canary_share is None else abs(figures.canary_share - CANARY_PERCENT)


def _is_more(ours: Count, released: Count) -> bool:
    """Compare counts and not rates, because a slower step must not dilute its faults."""
    noise = STANDARD_DEVIATIONS * math.sqrt(ours.bad + released.bad)
    return ours.bad > max(COUNT_FACTOR * released.bad, released.bad + noise)


def _is_longer(ours: float, released: float) -> bool:
    return ours > TIME_FACTOR * released + TIME_MARGIN
