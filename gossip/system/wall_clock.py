"""Converts times and durations to the whole milliseconds that the JSON output has."""

MILLISECONDS = 1000


class WallClock:
    """Converts monotonic times to Unix time in milliseconds, given the current time on both clocks."""

    def __init__(self, monotonic: float, wall: float) -> None:
        self.now = round(wall * MILLISECONDS)
        self._monotonic = monotonic

    def moment(self, at: float) -> int:
        """Convert the past or future monotonic time `at` to Unix milliseconds. The result is at least 0."""
        return max(0, self.now - round((self._monotonic - at) * MILLISECONDS))


def duration(seconds: float) -> int:
    """Convert `seconds` to whole milliseconds. A negative duration becomes 0."""
    return max(0, round(seconds * MILLISECONDS))
