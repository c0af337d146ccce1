"""Decides when to order the certificate of each host name. This module does no I/O, and reads no clock.

Each name has a `Record`. `plan` reads all records, and returns the tasks to start. The other functions return
a name's record after one step of a task. The caller stores that record *before* the step reaches the
authority. An attempt therefore counts as failed until it has succeeded, and a crash cannot shorten a backoff.

The constants keep one load balancer within these limits of Let's Encrypt:

- 5 failed validations of a name per hour, and 1,152 in a row, of which one is forgiven each day;
- 5 certificates for a name per week;
- 300 orders of an account in 3 hours.

Its other limits count the orders of all clients together. The authority enforces them with ``Retry-After``.
Times are seconds since 1970.
"""

import math
from collections.abc import Collection, Mapping
from enum import Enum, auto
from typing import NamedTuple

from msgspec import Struct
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
MAX_ATTEMPTS, MAX_ATTEMPTS_FOR_RETRIES = 300, 200
"""Attempts within `ORDER_WINDOW`. Retries stop earlier, so that failing names do not block the others."""
RENEWAL_WINDOW = (0.6, 2 / 3)
"""The part of the lifetime in which a certificate is renewed, unless the authority suggests a time."""
LATEST_RENEWAL = 0.8
"""The part of the lifetime after which a certificate is renewed, whatever the authority suggests."""
MIN_RENEWAL_INTERVAL = 2 * DAY
"""The minimum time between two certificates for a name. Half of the lifetime applies if that is shorter."""
MIN_CHECK_INTERVAL, CHECK_INTERVAL, MAX_CHECK_INTERVAL = MINUTE, 6 * HOUR, DAY
"""Seconds between two requests for renewal information (RFC 9773)."""


class Failure(Struct, frozen=True):
    """Why an attempt has failed."""

    kind: str  # an ACME error type such as "rateLimited", or a word for a local cause such as "storage"
    reason: str


INTERRUPTED = Failure("interrupted", "gossip-lb stopped during the order")


class Issued(Struct, frozen=True, kw_only=True):
    """A certificate that the authority has issued."""

    chain: str
    key: str
    not_before: float
    not_after: float
    ordered_at: float  # by this host's clock, which may differ from the authority's
    renew_at: float
    check_at: float  # when to request renewal information

    @property
    def lifetime(self) -> float:
        """The length of the validity period in seconds."""
        return self.not_after - self.not_before


class Order(Struct, frozen=True):
    """An unfinished order. The next attempt resumes it, because the certificate may already exist."""

    key: str  # the private key of the new certificate
    url: str = ""  # "" until the authority has created the order
    created_at: float = 0.0


class Record(Struct, frozen=True, kw_only=True):
    """Everything that is stored for one host name."""

    certificate: Issued | None = None
    order: Order | None = None
    attempts: tuple[float, ...] = ()  # the starts within `ORDER_WINDOW`
    failures: int = 0  # attempts since the last success
    failed_validations: int = 0  # since the last successful validation
    retry_at: float = 0.0
    failure: Failure | None = None  # of the last attempt that has ended


class Task(Enum):
    """The work of one client process."""

    ORDER = auto()
    CHECK_RENEWAL = auto()


class Plan(NamedTuple):
    """The tasks to start now by host name, and when to plan again if nothing changes."""

    start: dict[str, Task]
    wake_at: float


def plan(records: Mapping[str, Record], hosts: Collection[str], running: Collection[str], now: float) -> Plan:
    """Return the tasks for `hosts`. `running` are the host names that have a task already."""
    start: dict[str, Task] = {}
    wake_at = math.inf
    attempts = _recent_attempts(records, now)
    idle = {host: records.get(host, Record()) for host in hosts if host not in running}
    for host, record in sorted(idle.items(), key=lambda item: (item[1].failures, item[0])):
        order_at, check_at = _order_time(record, attempts, now), _check_time(record, now)
        if min(order_at, check_at) > now:
            wake_at = min(wake_at, order_at, check_at)
        elif len(running) + len(start) >= MAX_TASKS:
            break  # the caller plans again when a task ends
        elif order_at <= now:
            start[host] = Task.ORDER
            attempts.append(now)
        else:
            start[host] = Task.CHECK_RENEWAL
    return Plan(start, wake_at)


def next_attempt(records: Mapping[str, Record], host: str, now: float) -> float:
    """Return when the next order for `host` may start."""
    return _order_time(records.get(host, Record()), _recent_attempts(records, now), now)


def is_obsolete(record: Record, now: float) -> bool:
    """Return whether the record of a name without a route has neither a valid certificate nor a backoff."""
    expiry = record.certificate.not_after if record.certificate else 0.0
    return max(expiry, record.retry_at) + MAX_WAIT < now


def attempt_started(record: Record, new_key: str, now: float) -> Record:
    """Count an attempt as failed. `new_key` is used unless there is an order to resume."""
    failures = record.failures + 1
    return replace(
        record,
        order=record.order or Order(new_key),
        attempts=(*(start for start in record.attempts if _is_recent(start, now)), now),
        failures=failures,
        retry_at=now + _backoff(failures),
    )


def order_created(record: Record, url: str, now: float) -> Record:
    """Remember the order that the authority has created."""
    assert record.order is not None, "no attempt has started"
    return replace(record, order=Order(record.order.key, url, now))


def validation_started(record: Record, now: float) -> Record:
    """Count a validation as failed."""
    count = record.failed_validations + 1
    further = min(max(0, count - len(VALIDATION_BACKOFFS)), 100)
    backoff = min(DAY, VALIDATION_BACKOFFS[min(count, len(VALIDATION_BACKOFFS)) - 1] * 1.1**further)
    return replace(record, failed_validations=count, retry_at=max(record.retry_at, now + backoff))


def validation_passed(record: Record, now: float) -> Record:
    """End the backoff of the validations."""
    return replace(record, failed_validations=0, retry_at=now + _backoff(record.failures))


def attempt_failed(record: Record, failure: Failure, retry_after: float, now: float) -> Record:
    """Record why the attempt has failed. `retry_after` is the delay that the authority demands, or 0."""
    delay = max(_backoff(record.failures), min(retry_after, MAX_WAIT))
    return replace(record, failure=failure, retry_at=max(record.retry_at, now + delay))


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
    return Record(certificate=certificate, attempts=record.attempts)


def renewal_checked(record: Record, suggested: float | None, retry_after: float, now: float) -> Record:
    """Record the renewal time that the authority has `suggested`, if any, and when to ask again."""
    certificate = record.certificate
    assert certificate is not None, "there is no certificate"
    renew_at = certificate.renew_at
    if suggested is not None:
        renew_at = min(suggested, certificate.not_before + certificate.lifetime * LATEST_RENEWAL)
    check_at = now + min(max(retry_after, MIN_CHECK_INTERVAL), MAX_CHECK_INTERVAL)
    return replace(record, certificate=replace(certificate, renew_at=renew_at, check_at=check_at))


def _order_time(record: Record, attempts: list[float], now: float) -> float:
    """Return when the next attempt may start. `attempts` are the recent attempts of all names, in order."""
    times = [_plausible(record.retry_at, now)]
    if (certificate := record.certificate) is not None:
        interval = min(MIN_RENEWAL_INTERVAL, certificate.lifetime / 2)
        times += [certificate.renew_at, _plausible(certificate.ordered_at + interval, now)]
    limit = MAX_ATTEMPTS_FOR_RETRIES if record.failures else MAX_ATTEMPTS
    if len(attempts) >= limit:
        times.append(attempts[-limit] + ORDER_WINDOW)
    return max(times)


def _check_time(record: Record, now: float) -> float:
    if record.certificate is None or record.order is not None:
        return math.inf
    return _plausible(record.certificate.check_at, now)


def _plausible(wait_until: float, now: float) -> float:
    return wait_until if wait_until <= now + MAX_WAIT else now


def _recent_attempts(records: Mapping[str, Record], now: float) -> list[float]:
    return sorted(start for record in records.values() for start in record.attempts if _is_recent(start, now))


def _is_recent(start: float, now: float) -> bool:
    return start - ORDER_WINDOW < now < start + ORDER_WINDOW  # the clock may have been set back


def _backoff(failures: int) -> float:
    return min(MAX_BACKOFF, FIRST_BACKOFF * 2.0 ** min(failures - 1, 20))
