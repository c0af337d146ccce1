"""Estimates a ping timeout from measured round-trip times (Jacobson 1988; RFC 6298, section 2).

A single estimate covers all members. If their round-trip times differ, the deviation grows and the timeout
grows with it. Relayed acks and late acks are counted like any others, which errs towards a longer timeout.
"""

MIN_RTT_TIMEOUT = 0.2
"""The shortest timeout in seconds, equal to TCP's minimum retransmission timeout on Linux.

A process that has to wait for a CPU can need this long to respond.
"""
MEAN_GAIN, VARIATION_GAIN = 1 / 8, 1 / 4
VARIATIONS = 4.0


class RoundTrips:
    """The smoothed round-trip time and its mean deviation."""

    __slots__ = ("_mean", "_variation")

    def __init__(self) -> None:
        self._mean = 0.0  # 0 until the first measurement
        self._variation = 0.0

    def add(self, seconds: float) -> None:
        """Update the estimate with a measured round-trip time."""
        if not self._mean:
            self._mean, self._variation = seconds, seconds / 2
            return
        self._variation += VARIATION_GAIN * (abs(seconds - self._mean) - self._variation)
        self._mean += MEAN_GAIN * (seconds - self._mean)

    def timeout(self, longest: float) -> float:
        """Return the ping timeout in seconds, at most `longest`.

        Before the first measurement, the timeout is `longest`.
        """
        if not self._mean:
            return longest
        return min(longest, max(MIN_RTT_TIMEOUT, self._mean + VARIATIONS * self._variation))
