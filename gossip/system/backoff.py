"""Capped exponential backoff. Pure."""

import math
from typing import NamedTuple


class Backoff(NamedTuple):
    """Delays in seconds that start at `initial` and double after each failure, up to `maximum`."""

    initial: float
    maximum: float

    def delay(self, failures: int) -> float:
        """Return the delay after this many consecutive failures. The first failure is number 1."""
        try:
            return min(math.ldexp(self.initial, max(failures - 1, 0)), self.maximum)
        except OverflowError:  # a float holds about 1,024 doublings
            return self.maximum
