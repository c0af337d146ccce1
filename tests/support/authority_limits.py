"""The rate limits that https://letsencrypt.org/docs/rate-limits/ describes, for orders with one name.

The model does no I/O and reads no clock: each call gets the time in seconds. It shares no code with the
scheduler that it judges. Each limit is a token bucket. The authority rejects new accounts and new orders
only, so an order that exists can always be completed.
"""

from collections import defaultdict

HOUR, DAY, WEEK = 3600.0, 86_400.0, 604_800.0


class RateLimitedError(Exception):
    """A request exceeds `limit`. It would be accepted after `retry_after` seconds."""

    def __init__(self, limit: str, retry_after: float) -> None:
        super().__init__(f"too many {limit}, retry after {retry_after:.0f} s")
        self.limit, self.retry_after = limit, retry_after


class _Buckets:
    """A token bucket for each key. An empty bucket takes `period` seconds to gain its `size` tokens."""

    def __init__(self, limit: str, size: int, period: float) -> None:
        self._limit, self._period, self._interval = limit, period, period / size
        self._full_at: dict[object, float] = defaultdict(float)

    def require(self, key: object, now: float) -> None:
        wait = self._full_at[key] + self._interval - self._period - now
        if wait > 0.001:  # less is a rounding error
            raise RateLimitedError(self._limit, wait)

    def spend(self, key: object, now: float) -> None:
        self._full_at[key] = min(max(self._full_at[key], now) + self._interval, now + self._period)

    def refill(self, key: object) -> None:
        self._full_at[key] = 0.0


class AuthorityLimits:
    """What one authority has counted. `rejections` lists every `RateLimitedError` that it has raised."""

    def __init__(self) -> None:
        self.rejections: list[RateLimitedError] = []
        self._accounts = _Buckets("new accounts from this address", 10, 3 * HOUR)
        self._orders = _Buckets("new orders of this account", 300, 3 * HOUR)
        self._domains = _Buckets("certificates for this registered domain", 50, WEEK)
        self._names = _Buckets("certificates for this name", 5, WEEK)
        self._failures = _Buckets("failed validations", 5, HOUR)
        self._consecutive = _Buckets("consecutive failed validations", 1152, 1152 * DAY)
        self._issued: set[str] = set()
        self._paused: set[tuple[str, str]] = set()

    def new_account(self, address: str, now: float) -> None:
        """Count an account that the client at `address` creates, or raise `RateLimitedError`."""
        self._require(self._accounts, address, now)
        self._accounts.spend(address, now)

    def new_order(self, account: str, name: str, now: float, *, is_replacement: bool = False) -> None:
        """Count an order, or raise `RateLimitedError`. Do not call this for an order that is reused.

        `is_replacement` says that the order has a valid ``replaces`` (RFC 9773), which no bucket limits.
        """
        if (account, name) in self._paused:  # until the operator visits the authority's portal
            self.rejections.append(RateLimitedError("consecutive failed validations", DAY))
            raise self.rejections[-1]
        if is_replacement:
            return
        self._require(self._failures, (account, name), now)
        self._require(self._names, name, now)
        if name not in self._issued:  # a renewal is exempt from these two
            self._require(self._domains, _registered_domain(name), now)
            self._require(self._orders, account, now)
            self._orders.spend(account, now)

    def validation_failed(self, account: str, name: str, now: float) -> None:
        """Count a failed validation. Too many in a row pause `name` for `account`."""
        self._failures.spend((account, name), now)
        try:
            self._consecutive.require((account, name), now)
        except RateLimitedError:
            self._paused.add((account, name))
        self._consecutive.spend((account, name), now)

    def validation_passed(self, account: str, name: str) -> None:
        """End the series of failed validations."""
        self._consecutive.refill((account, name))

    def certificate_issued(self, name: str, now: float) -> None:
        """Count a certificate. These limits apply to all accounts together."""
        self._names.spend(name, now)
        if name not in self._issued:
            self._domains.spend(_registered_domain(name), now)
        self._issued.add(name)

    def _require(self, buckets: _Buckets, key: object, now: float) -> None:
        try:
            buckets.require(key, now)
        except RateLimitedError as error:
            self.rejections.append(error)
            raise


def _registered_domain(name: str) -> str:
    """Return the last two labels. The names of the tests need no list of public suffixes."""
    return ".".join(name.split(".")[-2:])
