"""A server is clearly worse only if neither chance, a shared fault nor an old fault explains its failures."""

from math import comb

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.drain.comparison import Attempts, is_clearly_worse
from gossip.drain.thresholds import Confidence

counts = st.integers(0, 10**6)
attempts = st.builds(lambda good, bad: Attempts(good + bad, bad), counts, counts)
CASES = {
    "fails everything": ((5, 5), (15, 0), (0, 0), True),
    "strays": ((4, 4), (1000, 0), (0, 0), False),
    "tiny excess": ((100_000, 1000), (100_000, 0), (0, 0), False),
    "chance": ((100, 12), (100, 8), (0, 0), False),
    "worse than failing peers": ((1000, 300), (3000, 600), (0, 0), True),
    "shared outage": ((50, 50), (150, 150), (1000, 0), False),
    "shared outage with idle peers": ((50, 50), (2, 2), (1000, 0), False),
    "new shared errors and bad luck": ((20, 6), (60, 8), (1000, 0), False),
    "old errors of this server": ((500, 100), (1500, 0), (200, 38), False),
    "still useless": ((50, 50), (150, 0), (50, 50), True),
    "short history": ((500, 100), (1500, 0), (3, 0), True),
    "only server, as before": ((500, 100), (0, 0), (200, 38), False),
    "only server, worse than before": ((500, 100), (0, 0), (200, 0), True),
    "only server without history, one broken page": ((5000, 1000), (0, 0), (0, 0), False),
    "only server without history, fails everything": ((10, 10), (0, 0), (0, 0), True),
}


@pytest.mark.parametrize(("own", "peers", "before", "expected"), CASES.values(), ids=CASES)
def test_a_server_is_compared_with_both_baselines(own, peers, before, expected):
    assert is_clearly_worse(Attempts(*own), Attempts(*peers), Attempts(*before)) is expected


@given(attempts, st.integers(1, 50), attempts)
def test_a_server_that_fails_as_often_as_its_peers_is_never_worse(own, factor, before):
    assert not is_clearly_worse(own, Attempts(own.total * factor, own.failed * factor), before)


@given(attempts, attempts)
def test_attempts_can_be_added_and_subtracted(first, second):
    assert first + second - second == first


@pytest.mark.parametrize("rate", [0.001, 0.05, 0.2, 0.5])
@pytest.mark.parametrize("total", [4, 12, 40])
def test_the_exact_probability_of_a_false_alarm_is_below_the_accepted_one(rate, total):
    def outcomes(count: int) -> list[tuple[Attempts, float]]:
        return [
            (Attempts(count, failed), comb(count, failed) * rate**failed * (1 - rate) ** (count - failed))
            for failed in range(count + 1)
        ]

    confidence, of_peers = Confidence(1e-6, 1), outcomes(3 * total)
    false_alarms = sum(
        own_chance * peer_chance
        for own, own_chance in outcomes(total)
        for peers, peer_chance in of_peers
        if is_clearly_worse(own, peers, confidence=confidence)
    )
    assert false_alarms <= confidence.false_alarms
