"""The delay doubles, and stays at its maximum after any number of failures."""

from hypothesis import example, given
from hypothesis import strategies as st

from gossip.system.backoff import Backoff

seconds = st.floats(0, 1e9)


@given(seconds, seconds, st.integers(1, 3000) | st.integers(min_value=1))
@example(60.0, 600.0, 1024)
@example(0.0, 600.0, 10**30)
def test_each_failure_doubles_the_delay_up_to_the_maximum(initial: float, maximum: float, failures: int):
    backoff = Backoff(initial, maximum)
    assert backoff.delay(1) == min(initial, maximum)
    assert backoff.delay(failures + 1) == min(2 * backoff.delay(failures), maximum)
