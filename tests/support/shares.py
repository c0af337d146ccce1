"""Divides the long tests into shares, so that CI can run one share for each commit."""

from collections.abc import Mapping

SHARES = 100
MAX_TIMEOUT = 900
"""Seconds. A test with a longer timeout would take too much of CI's time, so it is in no share."""


def share_of(timeouts: Mapping[str, float], number: int) -> set[str]:
    """Return the tests of the share `number`. `timeouts` has the timeout of each test, by its ID.

    The tests are dealt out in the order of their IDs, so that each share gets a similar mix of directories.
    """
    candidates = sorted(test for test, timeout in timeouts.items() if timeout <= MAX_TIMEOUT)
    return set(candidates[number % SHARES :: SHARES])
