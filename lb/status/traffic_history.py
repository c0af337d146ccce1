"""Keeps the last 15 minutes of each backend's traffic, and finds where it has changed markedly. No I/O.

The samples come from `ErrorRates`, whose counts continue across reloads of HAProxy.
"""

from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from math import inf
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from gossip.drain.thresholds import MARKED_FACTOR, MARKED_RESPONSES
from gossip.system.wall_clock import WallClock, duration
from lb.policy.view import NO_RESPONSES, Responses
from lb.status.model import Measure, SampleRow, TrafficChangeRow
from lb.status.traffic_facts import COMPARED, is_markedly_higher, shown_response_time, value_of
from lb.status.traffic_text import change_text

SAMPLE_TIME = 10.0
HISTORY_TIME = 900.0
COMPARED_SAMPLES = 3
"""Samples before and after a moment that are compared."""
STARTUP_SAMPLES = 2
"""Samples in which servers and traffic arrive after the start of gossip-lb. They are not compared."""


class Reading(NamedTuple):
    """A backend's `total` responses, the `recent` responses of its servers, and its `servers` in rotation."""

    total: Responses
    recent: Responses = NO_RESPONSES
    servers: int | None = None  # None for the requests that reach no backend


class TrafficChange(NamedTuple):
    """`measure` has changed markedly at about the time `at`."""

    at: float
    measure: Measure
    before: float
    after: float


class Sample(Struct, frozen=True, gc=False):
    """The responses between two times on the monotonic clock, and the serving servers at the end."""

    start: float
    end: float
    responses: Responses
    servers: int | None
    changes: tuple[TrafficChange, ...] | None = None  # None until all samples that are compared are complete


class TrafficHistory:
    """The samples of each backend, oldest first."""

    def __init__(self) -> None:
        self._samples: dict[str, deque[Sample]] = {}
        self._totals: Mapping[str, Responses] = {}
        self._recorded_at = -inf

    def is_due(self, now: float) -> bool:
        """Return whether the current sample is complete."""
        return now >= self._recorded_at + SAMPLE_TIME

    def record(self, readings: Mapping[str, Reading], now: float) -> None:
        """End the current sample of each backend. The backends that `readings` lacks are forgotten."""
        samples = {}
        for name, reading in readings.items():
            samples[name] = self._samples.get(name) or deque(maxlen=int(HISTORY_TIME / SAMPLE_TIME))
            samples[name].extend(self._current(name, reading, now))
            _store_changes(samples[name])
        self._samples = samples
        self._totals = {name: reading.total for name, reading in readings.items()}
        self._recorded_at = now

    def samples(self, name: str, reading: Reading, now: float) -> list[Sample]:
        """Return the samples of a backend. The current sample is included once it is half complete."""
        samples = [each for each in tuple(self._samples.get(name, ())) if each.end > now - HISTORY_TIME]
        if now >= self._recorded_at + SAMPLE_TIME / 2:
            samples += self._current(name, reading, now)
        return samples

    def _current(self, name: str, reading: Reading, now: float) -> Iterator[Sample]:
        if name not in self._totals:
            return
        has_restarted = reading.total.total < self._totals[name].total  # HAProxy has lacked the backend
        responses = reading.total if has_restarted else reading.total - self._totals[name]
        responses = replace(responses, timed=reading.recent.timed, seconds=reading.recent.seconds)
        yield Sample(self._recorded_at, now, responses, reading.servers)


def last_changes(samples: Sequence[Sample]) -> list[TrafficChange]:
    """Return the last marked change of each measure, newest first."""
    samples = samples[STARTUP_SAMPLES:]
    changes = [
        TrafficChange(after.end, Measure.SERVERS, before.servers or 0, after.servers or 0)
        for before, after in pairwise(samples)
        if before.servers != after.servers
    ][-1:]
    moments = [
        _changes_at(samples, position) if (stored := samples[position].changes) is None else stored
        for position in range(len(samples) - 2, 0, -1)
    ]
    marked = dict.fromkeys(change.measure for moment in moments for change in moment)
    changes += (_last_change(measure, moments) for measure in marked)
    return sorted(changes, key=lambda change: -change.at)


def _value_of(measure: Measure, sample: Sample) -> float:
    if measure is Measure.TRAFFIC:
        return sample.responses.total / (sample.end - sample.start)
    return value_of(measure, sample.responses)


def _is_markedly_higher(measure: Measure, this: Sample, that: Sample) -> bool:
    if measure is not Measure.TRAFFIC:
        return is_markedly_higher(measure, this.responses, that.responses)
    if that.servers == 0:  # requests wait during an outage, so fewer responses do not prove fewer requests
        return False
    higher, lower = _value_of(measure, this), _value_of(measure, that)
    extra_responses = (higher - lower) * min(this.end - this.start, that.end - that.start)
    return higher >= MARKED_FACTOR * lower and extra_responses >= MARKED_RESPONSES


def _store_changes(samples: deque[Sample]) -> None:
    """Compare the newest sample that has all its successors, so that no status has to repeat that."""
    latest = list(samples)[STARTUP_SAMPLES:]
    position = len(latest) - 1 - COMPARED_SAMPLES
    if position > 0:
        samples[STARTUP_SAMPLES + position] = replace(latest[position], changes=_changes_at(latest, position))


def _changes_at(samples: Sequence[Sample], position: int) -> tuple[TrafficChange, ...]:
    """Return the marked changes between the periods before and after one sample.

    A change usually falls inside a sample, so that sample has neither the old value nor the new one.
    """
    before = _merged(samples[max(0, position - COMPARED_SAMPLES) : position])
    after = _merged(samples[position + 1 : position + 1 + COMPARED_SAMPLES])
    if not before.responses.total and not after.responses.total:  # an idle backend, for speed
        return ()
    at = (samples[position].start + samples[position].end) / 2
    return tuple(
        TrafficChange(at, measure, _value_of(measure, before), _value_of(measure, after))
        for measure in (Measure.TRAFFIC, *COMPARED)
        if _is_markedly_higher(measure, after, before) or _is_markedly_higher(measure, before, after)
    )


def _merged(samples: Sequence[Sample]) -> Sample:
    """Return one sample for a period. Its `servers` are the fewest of that period."""
    responses = sum((each.responses for each in samples), NO_RESPONSES)
    servers = min((each.servers for each in samples if each.servers is not None), default=None)
    return Sample(samples[0].start, samples[-1].end, responses, servers)


def _last_change(measure: Measure, moments: Sequence[Sequence[TrafficChange]]) -> TrafficChange:
    """Return the last change of `measure`. Of the moments in a row that show it, take the clearest."""
    found: list[TrafficChange] = []
    for moment in moments:
        change = next((each for each in moment if each.measure is measure), None)
        if found and (change is None or (change.after > change.before) != (found[0].after > found[0].before)):
            break
        if change is not None:
            found.append(change)
    return max(found, key=lambda change: abs(change.after - change.before))


def change_row(change: TrafficChange, clock: WallClock) -> TrafficChangeRow:
    """Return `change` as the status shows it."""
    values = round(change.before, 4), round(change.after, 4)
    return TrafficChangeRow(
        clock.moment(change.at), change.measure, *values, change_text(change.measure, *values)
    )


def sample_row(sample: Sample, clock: WallClock) -> SampleRow:
    """Return `sample` as the status shows it."""
    responses = sample.responses
    time = shown_response_time(responses)
    return SampleRow(
        clock.moment(sample.start), duration(sample.end - sample.start), responses.by_class, time
    )
