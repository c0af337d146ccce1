"""Network coordinates, which estimate the round-trip time (RTT) between any two members.

The algorithm is Vivaldi (SIGCOMM 2004). Each member has a position in a virtual space, and moves after each
ping so that the distances between positions approach the measured RTTs. This also gives estimates for members
that were never pinged. The refinements are those of Serf's `coordinate` package (docs/protocol 5.9):

- A coordinate has eight dimensions and a height (Vivaldi section 5.4).
- A median filter smooths each member's most recent RTTs.
- An adjustment term corrects for distances that are not Euclidean (Lee, Guha, Kapoor: "On suitability of
  Euclidean embedding for host-based network coordinate systems").
- Gravity keeps the whole cluster near the origin (Ledlie, Gardner, Seltzer: "Network coordinates in the
  wild", section 4.3).

Pass each measured RTT to `CoordinateClient.update`. Call `estimate` for the RTT between two coordinates. The
arithmetic follows Serf's, so that both implementations compute the same values.
"""

from __future__ import annotations

from functools import reduce
from math import sqrt
from operator import add, sub
from typing import TYPE_CHECKING

from gossip.wire.coordinate_codec import DIMENSIONS, MAX_ERROR, Coordinate

if TYPE_CHECKING:
    from collections.abc import Sequence
    from random import Random

MIN_HEIGHT = 1e-5
"""Minimum height in seconds. A smaller height could cancel out in the arithmetic."""
MAX_RTT = 10.0
"""Longest RTT in seconds that is used as a sample. A longer RTT does not reflect network latency."""
FILTER_SIZE = 3
"""Number of recent RTT samples per member that the median filter uses."""

_ERROR_GAIN = 0.25
"""Vivaldi's c_e: how quickly the error estimate adapts to new samples."""
_POSITION_GAIN = 0.25
"""Vivaldi's c_c: the largest fraction of the prediction error by which one sample moves the coordinate."""
_ADJUSTMENT_WINDOW = 20
"""Number of samples over which the adjustment term is averaged."""
_GRAVITY_RHO = 150.0
"""Distance from the origin, in seconds, at which gravity moves the coordinate by one second per sample."""
_ZERO = 1e-6
"""Distances (in seconds) and error estimates below this threshold are treated as zero."""
_NANOSECONDS = 1e9

ORIGIN = Coordinate((0.0,) * DIMENSIONS, MAX_ERROR, 0.0, MIN_HEIGHT)
"""The coordinate that every member starts with."""


def estimate(a: Coordinate, b: Coordinate) -> float:
    """Return the estimated RTT between two coordinates in seconds, truncated to whole nanoseconds.

    The result is symmetric. Serf's is not, because its order of additions depends on the direction. Serf's
    two results can differ by a nanosecond of rounding error, or by the whole estimate if one adjusted
    distance is 0 and the other is just above 0.
    """
    return _estimate(_length(_difference(a, b)), a, b)


def median_rtt(past: Sequence[float], rtt: float) -> tuple[tuple[float, ...], float]:
    """Add `rtt` to a member's `past` samples; return the samples to keep and their median."""
    samples = (*past, rtt)[-FILTER_SIZE:]
    return samples, sorted(samples)[len(samples) // 2]


class CoordinateClient:
    """Maintains this node's coordinate, and updates it with each measured RTT."""

    __slots__ = ("_adjustments", "_rng", "coordinate", "resets")

    def __init__(self, rng: Random) -> None:
        self.coordinate = ORIGIN
        self.resets = 0  # how many times the coordinate became invalid and was reset
        self._adjustments: list[float] = []  # recent values of (measured RTT - estimated RTT)
        self._rng = rng

    def update(self, other: Coordinate, rtt: float) -> None:
        """Update the coordinate with one RTT measurement.

        Args:
            other: The coordinate that the other member reported. Its `is_possible` must be true.
            rtt: The median-filtered RTT to that member in seconds, from 0 to `MAX_RTT`.
        """
        moved = self._apply_gravity(
            self._update_adjustment(self._update_vivaldi(self.coordinate, other, rtt), other, rtt)
        )
        if not moved.is_possible:
            self.resets += 1
            self._adjustments = []  # stale samples would distort the next coordinate
            moved = ORIGIN
        self.coordinate = moved

    def _update_vivaldi(self, mine: Coordinate, other: Coordinate, rtt: float) -> Coordinate:
        """Apply the Vivaldi update (figure 3 of the paper): move `mine` towards or away from `other`.

        The step is larger when the error estimate of `other` is small.
        """
        rtt = max(rtt, _ZERO)
        difference = _difference(mine, other)
        length = _length(difference)
        distance = _estimate(length, mine, other)
        relative_error = abs(distance - rtt) / rtt
        weight = mine.error / max(mine.error + other.error, _ZERO)
        error = _ERROR_GAIN * weight * relative_error + mine.error * (1.0 - _ERROR_GAIN * weight)
        with_new_error = Coordinate(mine.vec, min(error, MAX_ERROR), mine.adjustment, mine.height)
        force = _POSITION_GAIN * weight * (rtt - distance)
        return self._apply_force(with_new_error, force, other.height, difference, length)

    def _update_adjustment(self, mine: Coordinate, other: Coordinate, rtt: float) -> Coordinate:
        """Update the adjustment term to half the mean of (measured RTT - estimated RTT).

        It is half because an estimate adds the adjustment terms of both members.
        """
        distance = _length(_difference(mine, other)) + (mine.height + other.height)
        self._adjustments.append(rtt - distance)
        del self._adjustments[:-_ADJUSTMENT_WINDOW]
        # Since Python 3.12, sum() rounds differently, so a recording would not replay on another version.
        adjustment = reduce(add, self._adjustments) / (2.0 * _ADJUSTMENT_WINDOW)
        return Coordinate(mine.vec, mine.error, adjustment, mine.height)

    def _apply_gravity(self, mine: Coordinate) -> Coordinate:
        """Pull `mine` towards the origin. The pull grows with the distance (Ledlie, Gardner, Seltzer)."""
        length = _length(mine.vec)
        force = -((_estimate(length, ORIGIN, mine) / _GRAVITY_RHO) ** 2)
        return self._apply_force(mine, force, ORIGIN.height, mine.vec, length)

    def _apply_force(
        self, mine: Coordinate, force: float, height: float, difference: Sequence[float], length: float
    ) -> Coordinate:
        """Return `mine` moved away from another coordinate, or towards it if `force` is negative.

        Args:
            mine: The coordinate to move.
            force: The distance to move, in seconds.
            height: The height of the other coordinate.
            difference: The vector from the other coordinate to `mine`. If both have the same position, a
                random direction is used.
            length: The length of `difference`.
        """
        new_height = mine.height
        if length > _ZERO:
            new_height = max((new_height + height) * force / length + new_height, MIN_HEIGHT)
        else:
            difference, length = self._random_direction()
        scale = 1.0 / length
        vec = tuple(map(add, mine.vec, [part * scale * force for part in difference]))
        return Coordinate(vec, mine.error, mine.adjustment, new_height)

    def _random_direction(self) -> tuple[Sequence[float], float]:
        """Return a random non-zero vector and its length."""
        vec = [self._rng.random() - 0.5 for _ in range(DIMENSIONS)]
        length = _length(vec)
        return (vec, length) if length > _ZERO else ((1.0, *(0.0,) * (DIMENSIONS - 1)), 1.0)


def _estimate(length: float, a: Coordinate, b: Coordinate) -> float:
    """Compute `estimate(a, b)`, given the Euclidean distance `length` between their vectors."""
    raw = length + (a.height + b.height)
    adjusted = raw + (a.adjustment + b.adjustment)
    return int((adjusted if adjusted > 0.0 else raw) * _NANOSECONDS) / _NANOSECONDS


def _difference(a: Coordinate, b: Coordinate) -> Sequence[float]:
    return list(map(sub, a.vec, b.vec))


def _length(vec: Sequence[float]) -> float:
    a, b, c, d, e, f, g, h = vec  # avoid sum(): since Python 3.12 it rounds differently from Go
    return sqrt(a * a + b * b + c * c + d * d + e * e + f * f + g * g + h * h)
