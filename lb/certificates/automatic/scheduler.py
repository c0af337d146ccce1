"""Decides when to order the certificate of each host name. This module does no I/O, and reads no clock.

Each name has a `Record`. `plan` reads all records, and returns the tasks to start. The other functions return
a name's record after one step of a task. The caller stores that record *before* the step reaches the
authority. An attempt therefore counts as failed until it has succeeded, and a crash cannot shorten a backoff.

Two things delay an attempt. The *backoff* is our guess of when an attempt could succeed, and `retry_now` ends
it. The *limits* always apply. They keep one load balancer within these limits of Let's Encrypt:

- 5 failed validations of a name per hour, and 1,152 in a row, of which one is forgiven each day;
- 5 certificates for a name per week;
- 300 orders of an account in 3 hours;
- 10 new accounts in 3 hours.

Its other limits count the orders of all clients together. The authority enforces them with ``Retry-After``.
Times are seconds since 1970.
"""

import math
from collections.abc import Collection, Mapping
from enum import Enum, auto
from typing import NamedTuple

from msgspec import Struct, field
from msgspec.structs import replace

MINUTE, HOUR, DAY = 60.0, 3600.0, 86_400.0

MAX_TASKS = 5
"""Tasks that run at the same time. Each task is a process."""
FIRST_BACKOFF, MAX_BACKOFF = 5.0, HOUR
"""The delay after a failed attempt, which doubles with each failure."""
VALIDATION_BACKOFFS = (15.0, 2 * MINUTE, 10 * MINUTE, 30 * MINUTE, HOUR)
"""The delays after the first failed validations. Each further delay is a tenth longer, up to a day."""
MAX_WAIT = 8 * DAY
"""The longest ``Retry-After`` that is honoured. A longer wait is the result of a clock that was set back."""
ORDER_WINDOW = 3 * HOUR
MAX_ORDERS, MAX_ORDERS_FOR_RETRIES = 300, 200
"""Orders within `ORDER_WINDOW`. Retries stop earlier, so that failing names do not block the others."""
ORDER_TIMEOUT = HOUR
"""The age from which an order that cannot be completed is replaced."""
RENEWAL_WINDOW = (0.6, 2 / 3)
"""The part of the lifetime in which a certificate is renewed, unless the authority suggests a time."""
LATEST_RENEWAL = 0.8
"""The part of the lifetime after which a certificate is renewed, whatever the authority suggests."""
MIN_RENEWAL_INTERVAL = 2.5 * DAY
"""The minimum time between two certificates for a name. Half of the lifetime applies if that is shorter."""
MIN_CHECK_INTERVAL, CHECK_INTERVAL, MAX_CHECK_INTERVAL = MINUTE, 6 * HOUR, DAY
"""Seconds between two requests for renewal information (RFC 9773)."""


class Limit(NamedTuple):
    """A token bucket that holds `burst` tokens, and gains one every `interval` seconds.

    The state of a bucket is one number, `full_at`: the time at which the bucket is full again.
    """

    burst: int
    interval: float

    def spend(self, full_at: float, now: float) -> float:
        """Return the state of the bucket after one token has been taken."""
        empty = now + self.burst * self.interval  # a later time is the result of a clock that was set back
        return min(max(full_at, now) + self.interval, empty)

    def next_token(self, full_at: float) -> float:
        """Return the time from which the bucket has a token."""
        return full_at - (self.burst - 1) * self.interval

    def allows(self, full_at: float, now: float) -> bool:
        """Return whether the bucket has a token."""
        return _plausible(self.next_token(full_at), now) <= now


FAILED_VALIDATIONS = Limit(5, 13 * MINUTE)
"""Let's Encrypt forgives one every 12 minutes, but it counts from the end of a validation."""
CONSECUTIVE_FAILED_VALIDATIONS = Limit(1000, DAY)
EARLY_RENEWALS = Limit(2, 7 * DAY)
"""Renewals within `MIN_RENEWAL_INTERVAL` that the authority asks for, as it does after a revocation."""
UNUSABLE_CERTIFICATES = Limit(4, 34 * HOUR)
REPLACED_ACCOUNTS = Limit(3, HOUR)


class Failure(Struct, frozen=True):
    """Why an attempt has failed."""

    kind: str  # an ACME error type such as "rateLimited", or a word for a local cause such as "storage"
    reason: str


INTERRUPTED = Failure("interrupted", "a reload or a stop of gossip-lb interrupted the order")


class Issued(Struct, frozen=True, kw_only=True):
    """A certificate that the authority has issued."""

    chain: str
    key: str
    not_before: float
    not_after: float
    ordered_at: float  # by this host's clock, which may differ from the authority's
    renew_at: float
    check_at: float  # when to request renewal information
    is_renewal_suggested: bool = False  # whether `renew_at` comes from the authority

    @property
    def lifetime(self) -> float:
        """The length of the validity period in seconds."""
        return self.not_after - self.not_before

    @property
    def early_until(self) -> float:
        """The time before which a renewal counts towards `EARLY_RENEWALS`."""
        return self.ordered_at + min(MIN_RENEWAL_INTERVAL, self.lifetime / 2)


class Order(Struct, frozen=True):
    """An unfinished order. The next attempt resumes it, because the certificate may already exist."""

    key: str  # the private key of the new certificate
    url: str = ""  # "" until the authority has created the order
    created_at: float = 0.0


class Buckets(Struct, frozen=True, kw_only=True):
    """The state of each `Limit` that applies to one host name."""

    failed_validations: float = 0.0
    consecutive_failed_validations: float = 0.0
    early_renewals: float = 0.0
    unusable_certificates: float = 0.0


class Record(Struct, frozen=True, kw_only=True):
    """Everything that is stored for one host name."""

    certificate: Issued | None = None
    order: Order | None = None
    orders: tuple[float, ...] = field(default=(), name="attempts")  # those created within `ORDER_WINDOW`
    failures: int = 0  # attempts since the last success or `retry_now`
    failed_validations: int = 0  # the position in `VALIDATION_BACKOFFS`
    retry_at: float = 0.0  # the end of the backoff, which includes `demanded_retry_at`
    demanded_retry_at: float = 0.0  # the end of the last attempt's ``Retry-After``, or 0
    failure: Failure | None = None  # of the last attempt that has ended
    buckets: Buckets = Buckets()


class Task(Enum):
    """The work of one client process."""

    ORDER = auto()
    CHECK_RENEWAL = auto()


class Schedule(NamedTuple):
    """The tasks to start now by host name, and when to plan again if nothing changes."""

    start: dict[str, Task]
    wake_at: float


def plan(
    records: Mapping[str, Record], hosts: Collection[str], running: Collection[str], now: float
) -> Schedule:
    """Return the tasks for `hosts`. `running` are the host names that have a task already."""
    start: dict[str, Task] = {}
    wake_at = math.inf
    orders = _recent_orders(records, now) + [now] * len(running)  # each task may be creating an order
    idle = {host: records.get(host, Record()) for host in hosts if host not in running}
    for host, record in sorted(idle.items(), key=lambda item: (_priority(item[1]), item[0])):
        order_at, check_at = _order_time(record, orders, now), _check_time(record, now)
        if min(order_at, check_at) > now:
            wake_at = min(wake_at, order_at, check_at)
        elif len(running) + len(start) >= MAX_TASKS:
            break  # the caller plans again when a task ends
        elif order_at <= now:
            start[host] = Task.ORDER
            orders.append(now)
        else:
            start[host] = Task.CHECK_RENEWAL
    return Schedule(start, wake_at)


def next_attempt(records: Mapping[str, Record], host: str, now: float) -> float:
    """Return when the next order for `host` may start."""
    return _order_time(records.get(host, Record()), _recent_orders(records, now), now)


def is_obsolete(record: Record, now: float) -> bool:
    """Return whether the record of a name without a route has neither a valid certificate nor a backoff."""
    expiry = record.certificate.not_after if record.certificate else 0.0
    return max(expiry, record.retry_at) + MAX_WAIT < now


def is_overdue(order: Order, now: float) -> bool:
    """Return whether an attempt that cannot complete `order` at once should create a new order."""
    return bool(order.url) and abs(now - order.created_at) >= ORDER_TIMEOUT


def retry_now(record: Record, now: float) -> Record:
    """End the backoff, because the cause of the failure may have been repaired.

    The limits and the authority's ``Retry-After`` still apply. The record must have no running task.
    """
    failure = last_failure(record)
    if failure is None:
        return record
    if failure.kind == "rateLimited" and not record.demanded_retry_at:
        return record  # only the backoff estimates when this limit ends
    return replace(
        record,
        failure=failure,
        failures=0,
        # A repaired DNS record can take minutes to spread, so one more failure must not cost a day.
        failed_validations=min(record.failed_validations, 2),
        retry_at=min(record.retry_at, max(now, record.demanded_retry_at)),
    )


def last_failure(record: Record) -> Failure | None:
    """Return why the last attempt has failed, if it has. The record must have no running task."""
    return record.failure or (INTERRUPTED if record.failures else None)


def attempt_started(record: Record, new_key: str, now: float) -> Record:
    """Count an attempt as failed. `new_key` is used unless there is an order to resume."""
    failures = record.failures + 1
    order = record.order if record.order and record.order.url else Order(new_key)
    return replace(record, order=order, failures=failures, retry_at=now + _backoff(failures))


def order_created(record: Record, url: str, now: float) -> Record:
    """Remember and count the order that the authority has created."""
    assert record.order is not None, "no attempt has started"
    if url == record.order.url:
        return record  # the authority has returned the unfinished order again
    recent = (created_at for created_at in record.orders if _is_recent(created_at, now))
    return replace(record, order=Order(record.order.key, url, now), orders=(*recent, now))


def validation_started(record: Record, now: float) -> Record:
    """Count a validation as failed."""
    count = record.failed_validations + 1
    further = min(max(0, count - len(VALIDATION_BACKOFFS)), 100)
    backoff = min(DAY, VALIDATION_BACKOFFS[min(count, len(VALIDATION_BACKOFFS)) - 1] * 1.1**further)
    before = record.buckets
    buckets = replace(
        before,
        failed_validations=FAILED_VALIDATIONS.spend(before.failed_validations, now),
        consecutive_failed_validations=CONSECUTIVE_FAILED_VALIDATIONS.spend(
            before.consecutive_failed_validations, now
        ),
    )
    retry_at = max(record.retry_at, now + backoff)
    return replace(record, failed_validations=count, retry_at=retry_at, buckets=buckets)


def validation_passed(record: Record, now: float) -> Record:
    """End the backoff of the validations, and return the token that `validation_started` has taken."""
    refund = FAILED_VALIDATIONS.interval if record.failed_validations else 0.0
    buckets = replace(
        record.buckets,
        failed_validations=record.buckets.failed_validations - refund,
        consecutive_failed_validations=0.0,
    )
    return replace(record, failed_validations=0, retry_at=now + _backoff(record.failures), buckets=buckets)


def attempt_failed(record: Record, failure: Failure, retry_after: float, now: float) -> Record:
    """Record why the attempt has failed. `retry_after` is the delay that the authority demands, or 0."""
    demanded = now + min(retry_after, MAX_WAIT) if retry_after > 0 else 0.0
    retry_at = max(record.retry_at, now + _backoff(record.failures), demanded)
    return replace(record, failure=failure, retry_at=retry_at, demanded_retry_at=demanded)


def certificate_rejected(record: Record, now: float) -> Record:
    """Give up an order whose certificate cannot be served, for example because it has another key."""
    assert record.order is not None, "no attempt has started"
    spent = UNUSABLE_CERTIFICATES.spend(record.buckets.unusable_certificates, now)
    buckets = replace(record.buckets, unusable_certificates=spent)
    return replace(record, order=Order(record.order.key), buckets=buckets)


def certificate_issued(record: Record, chain: str, validity: tuple[float, float], jitter: float) -> Record:
    """Replace the certificate with the result of the order. `jitter` is a random number from 0 to 1."""
    assert record.order is not None, "no attempt has started"
    (not_before, not_after), (first, last) = validity, RENEWAL_WINDOW
    certificate = Issued(
        chain=chain,
        key=record.order.key,
        not_before=not_before,
        not_after=not_after,
        ordered_at=record.order.created_at,
        renew_at=not_before + (not_after - not_before) * (first + (last - first) * jitter),
        check_at=0.0,
    )
    buckets = record.buckets
    if record.certificate is not None and certificate.ordered_at < record.certificate.early_until:
        spent = EARLY_RENEWALS.spend(buckets.early_renewals, certificate.ordered_at)
        buckets = replace(buckets, early_renewals=spent)
    return Record(certificate=certificate, orders=record.orders, buckets=buckets)


def renewal_checked(record: Record, suggested: float | None, retry_after: float, now: float) -> Record:
    """Record the renewal time that the authority has `suggested`, if any, and when to ask again."""
    certificate = record.certificate
    assert certificate is not None, "there is no certificate"
    if suggested is not None:
        renew_at = min(suggested, certificate.not_before + certificate.lifetime * LATEST_RENEWAL)
        certificate = replace(certificate, renew_at=renew_at, is_renewal_suggested=True)
    check_at = now + min(max(retry_after, MIN_CHECK_INTERVAL), MAX_CHECK_INTERVAL)
    return replace(record, certificate=replace(certificate, check_at=check_at))


def _priority(record: Record) -> tuple[bool, int]:
    """Return a sort key that puts failing names last."""
    return last_failure(record) is not None, record.failures


def _order_time(record: Record, orders: list[float], now: float) -> float:
    """Return when the next attempt may start. `orders` are the recent orders of all names, oldest first."""
    buckets = record.buckets
    waits = (
        record.retry_at,
        FAILED_VALIDATIONS.next_token(buckets.failed_validations),
        CONSECUTIVE_FAILED_VALIDATIONS.next_token(buckets.consecutive_failed_validations),
        UNUSABLE_CERTIFICATES.next_token(buckets.unusable_certificates),
    )
    times = [_plausible(each, now) for each in waits]
    if record.certificate is not None:
        times.append(_renewal_time(record.certificate, buckets, now))
    limit = MAX_ORDERS_FOR_RETRIES if record.failures else MAX_ORDERS
    if len(orders) >= limit:
        times.append(orders[-limit] + ORDER_WINDOW)
    return max(times)


def _renewal_time(certificate: Issued, buckets: Buckets, now: float) -> float:
    earliest = certificate.early_until
    if certificate.is_renewal_suggested:
        earliest = min(earliest, EARLY_RENEWALS.next_token(buckets.early_renewals))
    return max(certificate.renew_at, _plausible(earliest, now))


def _check_time(record: Record, now: float) -> float:
    if record.certificate is None or record.order is not None:
        return math.inf
    return _plausible(record.certificate.check_at, now)


def _plausible(wait_until: float, now: float) -> float:
    return wait_until if wait_until <= now + MAX_WAIT else now


def _recent_orders(records: Mapping[str, Record], now: float) -> list[float]:
    return sorted(each for record in records.values() for each in record.orders if _is_recent(each, now))


def _is_recent(created_at: float, now: float) -> bool:
    return created_at - ORDER_WINDOW < now < created_at + ORDER_WINDOW  # the clock may have been set back


def _backoff(failures: int) -> float:
    return min(MAX_BACKOFF, FIRST_BACKOFF * 2.0 ** min(failures - 1, 20))
