"""The limits that the invariants hold the product to. All times are in seconds.

They repeat the manual, and not the product's constants. An invariant that imported a constant would accept
any change of that constant.
"""

LEAVE_TIMEOUT = 7.5
"""The longest leave with the default `leave_timeout`."""
SUCCESSOR_TIMEOUT = 4.5
"""After this time, a backend's last server leaves without a successor. The manual adds 1 s for transit."""
GRACE_PERIOD = 5.0
"""The first part of a drain, in which a page cookie still reaches the server."""
STALE_CHECK_TIME = 2.5
"""The time after which a returning server's health check can be trusted: one check interval, and a margin."""
ABSENT_TIME = 30.0
"""The time for which a deploy keeps its turn after its agent has left or failed."""


def max_deploys(hosts: int) -> int:
    """Return how many of `hosts` may deploy at once with the default `max_unavailable`, 25%."""
    return max(1, hosts // 4)
