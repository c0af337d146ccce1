"""Converts shares of a backend's requests into HAProxy weights.

HAProxy gives each server its weight divided by the sum of all weights, and a weight is a whole number up to
256. Changing only the canary's weight is therefore not enough: next to 49 servers of weight 100, a share of
10% would need the weight 544. So the other servers are scaled as well, keeping their proportions.

Each server has a target, which is the fraction of the requests that it should get. Every scale from 1 to 256
is tried, and the scale with the smallest deviation from any target wins. Among equally good scales, the one
that changes the other servers least wins.

Rounding never gives a server the weight 0, not even next to a share of 100%. The other servers must still be
able to take over when the canary fails.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from math import fsum

from gossip.drain.weights import DEFAULT_WEIGHT, MAX_PERCENT, MAX_WEIGHT, Weight

ERROR_DIGITS = 9
"""Decimal places to which deviations are compared, so that floating-point noise does not decide a tie."""


def haproxy_weights(wanted: Sequence[Weight]) -> list[int]:
    """Return the HAProxy weight for each server of one backend. The order of the servers has no influence.

    Without a share, the weights are returned unchanged. Shares are scaled to a sum of 100% if their sum is
    larger, or if no other server has a weight above 0.
    """
    counts = Counter(weight for weight in wanted if weight.value)
    if not any(weight.is_share for weight in counts):
        return [int(weight.value) for weight in wanted]
    targets = _targets(counts)
    # The scale is the HAProxy weight of this server: the heaviest without a share, if it has a target.
    reference = max(counts, key=lambda weight: (targets[weight] > 0, not weight.is_share, weight.value))
    preferred = DEFAULT_WEIGHT if reference.is_share else reference.value

    def scaled(scale: int) -> dict[Weight, int]:
        factor = scale / targets[reference]
        return {weight: min(max(round(target * factor), 1), MAX_WEIGHT) for weight, target in targets.items()}

    def cost(scale: int) -> tuple[float, float]:
        weights = scaled(scale)
        total = sum(weights[weight] * count for weight, count in counts.items())
        error = max(abs(weights[weight] / total - target) for weight, target in targets.items())
        return round(error, ERROR_DIGITS), abs(scale - preferred)

    best = scaled(min(range(1, MAX_WEIGHT + 1), key=cost))
    return [best.get(weight, 0) for weight in wanted]


def _targets(counts: Mapping[Weight, int]) -> dict[Weight, float]:
    """Return the fraction of the requests for one server of each weight. `counts` are numbers of servers."""
    # Unlike `sum`, `fsum` gives the same result in any order and in every version of Python.
    shares = fsum(weight.value * count for weight, count in counts.items() if weight.is_share)
    relative = fsum(weight.value * count for weight, count in counts.items() if not weight.is_share)
    whole = max(shares, MAX_PERCENT) if relative else shares
    rest = 1 - shares / whole
    return {
        weight: weight.value / whole if weight.is_share else rest * weight.value / relative
        for weight in counts
    }
