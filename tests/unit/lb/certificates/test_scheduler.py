"""The scheduler of automatic certificates, on virtual time."""

import math
from collections import defaultdict
from itertools import pairwise
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lb.certificates.automatic import scheduler as s
from lb.certificates.automatic.scheduler import DAY, HOUR, MINUTE, Failure, Record, Task
from tests.support.authority_limits import AuthorityLimits, RateLimitedError

NOW, YEAR, WEEK = 1_800_000_000.0, 365 * DAY, 7 * DAY
HOST = "shop.example.com"
REJECTED, RATE_LIMITED = Failure("rejected", "no"), Failure("rateLimited", "too many")


def issued(lifetime: float = 90 * DAY, *, not_before: float = NOW, jitter: float = 0.5) -> Record:
    record = s.order_created(s.attempt_started(Record(), "key", NOW), "url", NOW)
    return s.certificate_issued(record, "chain", (not_before, not_before + lifetime), jitter)


def next_attempt(record: Record, now: float = NOW) -> float:
    return s.next_attempt({HOST: record}, HOST, now)


def most_within(times: list[float], window: float) -> int:
    first = most = 0
    for last, time in enumerate(times):
        while times[first] <= time - window:
            first += 1
        most = max(most, last - first + 1)
    return most


class Simulation:
    """One load balancer and an authority. `fault(host, now)` returns what goes wrong in an attempt."""

    def __init__(self, hosts, fault, lifetime: float = 90 * DAY, suggested: float | None = None) -> None:
        self.hosts, self.fault, self.lifetime, self.suggested = hosts, fault, lifetime, suggested
        self.records: dict[str, Record] = {}
        self.now = NOW
        self.orders, self.finalized = [], {}
        self.failed_validations, self.certificates = defaultdict(list), defaultdict(list)
        self.closed_until = defaultdict(float)
        self.limits, self.validation_time = AuthorityLimits(), 0

    def reload(self, times: int = 1, interval: float = 10) -> "Simulation":
        for _ in range(times):
            self.records = {host: s.retry_now(record, self.now) for host, record in self.records.items()}
            self.run(interval)
        return self

    def run(self, seconds: float) -> "Simulation":
        end = self.now + seconds
        while self.now < end:
            start, wake_at = s.plan(self.records, self.hosts, (), self.now)
            for host, task in start.items():
                record = self.records.get(host, Record())
                if task is Task.ORDER:
                    self.records[host] = self.attempt(host, record, self.fault(host, self.now))
                else:
                    self.records[host] = s.renewal_checked(record, self.suggested, DAY, self.now)
            self.now = self.now + 1 if start else min(wake_at, end)
        return self

    def attempt(self, host: str, record: Record, fault: str) -> Record:
        now = self.now
        assert now >= self.closed_until[host], "Retry-After was ignored"
        record = s.attempt_started(record, "key", now)
        if fault == "killed at the start":
            return record
        if fault in ("down", "429"):
            self.closed_until[host] = now + (3 * HOUR if fault == "429" else 0)
            return s.attempt_failed(record, REJECTED, self.closed_until[host] - now, now)
        if record.order.url not in self.finalized:
            try:
                self.limits.new_order("account", host, now, is_replacement=record.certificate is not None)
            except RateLimitedError as error:
                return s.attempt_failed(record, RATE_LIMITED, error.retry_after, now)
            self.orders.append(now)
            record = s.validation_started(s.order_created(record, f"{host}/{now}", now), now)
            if fault.startswith("wrong DNS"):
                self.failed_validations[host].append(now)
                self.now += self.validation_time
                self.limits.validation_failed("account", host, self.now)
                return record if fault.endswith("killed") else s.attempt_failed(record, REJECTED, 0, now)
            self.finalized[record.order.url] = now
            self.certificates[host].append(now)
            self.limits.validation_passed("account", host)
            self.limits.certificate_issued(host, now)
        record = s.validation_passed(record, now)
        if fault == "killed after finalization":
            return record
        if fault == "another key":
            return s.attempt_failed(s.certificate_rejected(record, now), REJECTED, 0, now)
        not_before = self.finalized[record.order.url]
        return s.certificate_issued(record, "chain", (not_before, not_before + self.lifetime), 0.5)

    def check_limits(self) -> None:
        """Check a run without reloads, which also stays within the limits if they are sliding windows."""
        assert not self.limits.rejections
        assert most_within(self.orders, 3 * HOUR) <= 300
        assert all(most_within(times, WEEK) <= 5 for times in self.certificates.values())
        for host, times in self.failed_validations.items():
            successes = [NOW - 1, *self.certificates[host], math.inf]
            for since, until in pairwise(successes):
                assert most_within([time for time in times if since < time < until], HOUR) <= 5


FAULTS = ("killed at the start", "down", "429", "wrong DNS", "wrong DNS, killed", "killed after finalization")


@pytest.mark.parametrize("lifetime", [6 * DAY, 90 * DAY])
@pytest.mark.parametrize("seed", range(3))
def test_year_of_faults_stays_within_the_limits_and_ends_with_valid_certificates(seed, lifetime) -> None:
    random, hosts = Random(seed), [f"www.{number}.example" for number in range(3)]
    by_day = [random.choice(("", "", *FAULTS)) for _ in range(365)] + [""] * 3
    simulation = Simulation(hosts, lambda _, now: by_day[int((now - NOW) // DAY)], lifetime)
    simulation.run(YEAR + 2 * DAY).check_limits()
    assert all(simulation.records[host].certificate.not_after > simulation.now for host in hosts)


@pytest.mark.parametrize("fault", ["wrong DNS", "wrong DNS, killed"])
def test_name_that_always_fails_is_never_paused_by_the_authority(fault) -> None:
    simulation = Simulation([HOST], lambda *_: fault).run(5 * YEAR)
    simulation.check_limits()
    forgiven = 5 * 365
    assert 0 < len(simulation.failed_validations[HOST]) - forgiven < 1152


def test_crash_loop_after_finalization_orders_one_certificate() -> None:
    simulation = Simulation([HOST], lambda *_: "killed after finalization").run(DAY)
    assert len(simulation.certificates[HOST]) == 1


def test_many_failing_names_stay_within_the_order_limit_and_block_no_new_name() -> None:
    hosts = [f"www.{number}.example" for number in range(80)]
    simulation = Simulation(hosts, lambda host, _: "" if host == HOST else "wrong DNS").run(HOUR)
    hosts.append(HOST)
    assert simulation.run(10).certificates[HOST]
    simulation.run(4 * HOUR).check_limits()


def test_first_orders_of_many_names_wait_for_the_order_limit() -> None:
    simulation = Simulation([f"www.{number}.example" for number in range(310)], lambda *_: "")
    simulation.run(4 * HOUR).check_limits()
    assert len(simulation.certificates) == 310


def test_authority_that_always_suggests_a_renewal_gets_at_most_five_orders_a_week() -> None:
    simulation = Simulation([HOST], lambda *_: "", suggested=0.0).run(4 * WEEK)
    simulation.check_limits()
    assert len(simulation.certificates[HOST]) > 4


@pytest.mark.parametrize("lifetime", [120, 6 * DAY, 90 * DAY])
def test_renewal_is_spread_before_two_thirds_of_the_lifetime(lifetime) -> None:
    first, last = (next_attempt(issued(lifetime, jitter=jitter)) - NOW for jitter in (0, 1))
    assert (first, last) == pytest.approx((lifetime * 0.6, lifetime * 2 / 3))


@pytest.mark.parametrize(("suggested", "days"), [(10, 10), (70, 70), (200, 72)])
def test_suggestion_sets_the_renewal_unless_it_is_close_to_the_expiry(suggested, days) -> None:
    record = s.renewal_checked(issued(), NOW + suggested * DAY, HOUR, NOW)
    assert next_attempt(record) == NOW + days * DAY


@pytest.mark.parametrize(("retry_after", "delay"), [(-5, 60), (HOUR, HOUR), (YEAR, DAY)])
def test_renewal_information_is_polled_within_limits(retry_after, delay) -> None:
    records = {HOST: s.renewal_checked(issued(), None, retry_after, NOW)}
    assert s.plan(records, [HOST], (), NOW) == ({}, NOW + delay)
    assert s.plan(records, [HOST], (), NOW + delay).start == {HOST: Task.CHECK_RENEWAL}


def test_clock_far_ahead_of_the_authority_causes_no_loop() -> None:
    assert next_attempt(issued(not_before=NOW - YEAR)) == NOW + s.MIN_RENEWAL_INTERVAL


def test_clock_that_is_set_back_ends_the_backoff() -> None:
    assert next_attempt(s.attempt_started(Record(), "key", NOW + YEAR)) == NOW


def test_failure_keeps_the_certificate_and_limits_retry_after() -> None:
    record = s.attempt_failed(s.attempt_started(issued(), "new key", NOW), REJECTED, YEAR, NOW)
    assert (record.certificate, record.retry_at) == (issued().certificate, NOW + s.MAX_WAIT)


def test_new_names_start_before_retries_and_tasks_are_limited() -> None:
    hosts = [f"www.{number}.example" for number in range(10)]
    records = {hosts[1]: s.attempt_started(Record(), "key", NOW - HOUR)}
    assert list(s.plan(records, hosts, hosts[:1], NOW).start) == hosts[2 : s.MAX_TASKS + 1]


def test_record_is_obsolete_only_after_its_certificate_has_expired() -> None:
    assert [s.is_obsolete(issued(), NOW + days * DAY) for days in (89, 100)] == [False, True]


def test_successful_validation_ends_the_backoff_of_the_failed_ones() -> None:
    record = s.validation_started(s.attempt_started(Record(failed_validations=9), "key", NOW), NOW)
    record = s.validation_passed(record, NOW)
    assert next_attempt(record) == NOW + s.FIRST_BACKOFF
    assert next_attempt(s.validation_started(record, NOW)) == NOW + s.VALIDATION_BACKOFFS[0]


def test_unfinished_renewal_starts_no_other_task_during_its_backoff() -> None:
    assert s.plan({HOST: s.attempt_started(issued(), "key", NOW)}, [HOST], (), NOW).start == {}


@pytest.mark.parametrize("days", [0.01, 1, 30])
@pytest.mark.parametrize("fault", ["killed at the start", "down", "wrong DNS", "wrong DNS, killed"])
def test_reload_after_a_repair_orders_at_once(fault, days) -> None:
    simulation = Simulation([HOST], lambda *_: fault).run(days * DAY)
    simulation.fault = lambda *_: ""
    repaired_at = simulation.now
    assert simulation.reload().certificates[HOST] == [repaired_at]


def test_hundred_reloads_stay_within_the_limits_and_the_next_attempt_is_known() -> None:
    simulation = Simulation([HOST], lambda *_: "wrong DNS")
    simulation.validation_time = 30
    simulation.reload(100, interval=2)
    assert len(simulation.failed_validations[HOST]) == 5
    promised = s.next_attempt(simulation.records, HOST, simulation.now)
    assert promised == NOW + 13 * MINUTE
    simulation.fault = lambda *_: ""
    assert simulation.run(HOUR).certificates[HOST] == [promised]
    assert not simulation.limits.rejections


def test_periodic_reloads_never_get_a_name_paused() -> None:
    simulation = Simulation([HOST], lambda *_: "wrong DNS").reload(30 * 96, interval=15 * MINUTE)
    assert not simulation.limits.rejections
    simulation.fault = lambda *_: ""
    assert simulation.run(DAY).records[HOST].buckets.consecutive_failed_validations == 0


@given(st.lists(st.tuples(st.sampled_from(("", "another key", *FAULTS)), st.sampled_from((2, 200, DAY)))))
def test_reloads_between_any_faults_stay_within_the_limits_and_end_with_a_certificate(steps) -> None:
    simulation = Simulation([HOST], None)
    for fault, seconds in [*steps, ("", 2 * DAY)]:
        simulation.fault = lambda *_, fault=fault: fault
        simulation.reload(3, interval=seconds)
    assert not simulation.limits.rejections
    assert simulation.records[HOST].certificate


def test_reload_waits_for_retry_after_but_not_for_the_longer_backoff() -> None:
    record = s.attempt_started(Record(failures=20), "key", NOW)
    record = s.attempt_failed(record, RATE_LIMITED, 40, NOW)
    assert (next_attempt(record), next_attempt(s.retry_now(record, NOW))) == (NOW + HOUR, NOW + 40)


def test_reload_keeps_the_backoff_of_a_rate_limit_whose_end_is_unknown() -> None:
    record = Record(failures=1, failure=RATE_LIMITED, retry_at=NOW + DAY)
    assert next_attempt(s.retry_now(record, NOW)) == NOW + DAY


def test_reload_renews_nothing() -> None:
    assert s.retry_now(issued(), NOW) == issued()


def test_reload_before_dns_has_spread_is_followed_by_an_attempt_within_minutes() -> None:
    simulation = Simulation([HOST], lambda *_: "wrong DNS").run(30 * DAY).reload()
    simulation.fault = lambda *_: ""
    assert simulation.run(10 * MINUTE).certificates[HOST]


def test_reload_may_use_the_orders_that_retries_leave_and_a_new_name_goes_first() -> None:
    hosts = [f"www.{number}.example" for number in range(100)]
    simulation = Simulation(hosts, lambda *_: "wrong DNS").run(HOUR)
    simulation.fault = lambda *_: ""
    hosts.append("z.example")
    simulation.reload(interval=MINUTE).check_limits()
    assert [host for host in hosts if not simulation.certificates[host]] == ["www.99.example"]


def test_outage_of_the_authority_uses_up_no_orders() -> None:
    hosts = [f"www.{number}.example" for number in range(100)]
    simulation = Simulation(hosts, lambda _, now: "down" if now < NOW + 2 * MINUTE else "")
    assert len(simulation.run(5 * MINUTE).certificates) == 100


def test_running_task_counts_as_an_order() -> None:
    records = {"done.example": Record(orders=(NOW,) * (s.MAX_ORDERS - 1))}
    assert s.plan(records, [HOST], (), NOW).start
    assert not s.plan(records, [HOST], ["running.example"], NOW).start


def test_successful_validation_is_not_counted_as_failed() -> None:
    record = s.attempt_started(Record(), "key", NOW)
    for _ in range(4):
        record = s.validation_started(record, NOW)
    record = s.validation_passed(s.validation_started(record, NOW), NOW)
    assert next_attempt(record) == NOW + s.FIRST_BACKOFF
    assert s.validation_passed(record, NOW) == record  # a resumed order passes again


def test_limit_still_applies_after_the_clock_was_set_back() -> None:
    record = s.validation_started(s.validation_started(Record(), NOW + YEAR), NOW)
    assert next_attempt(record) == NOW + s.FAILED_VALIDATIONS.interval


def test_revoked_certificate_is_replaced_at_once_twice_in_a_row() -> None:
    simulation = Simulation([HOST], lambda *_: "", suggested=0.0).run(DAY)
    assert simulation.certificates[HOST] == [NOW, NOW + 2, NOW + 4]


def test_order_with_an_unusable_certificate_is_replaced_within_the_limits() -> None:
    simulation = Simulation([HOST], lambda *_: "another key").reload(100).run(4 * WEEK)
    assert simulation.certificates[HOST][1] <= NOW + 10
    assert not simulation.limits.rejections


def test_key_is_kept_only_with_an_order_that_exists() -> None:
    record = s.attempt_started(Record(), "first", NOW)
    assert s.attempt_started(record, "second", NOW).order.key == "second"
    assert s.attempt_started(s.order_created(record, "url", NOW), "second", NOW).order.key == "first"


@pytest.mark.parametrize(("age", "expected"), [(0, False), (HOUR - 1, False), (HOUR, True), (-YEAR, True)])
def test_order_is_overdue_after_an_hour(age, expected) -> None:
    assert s.is_overdue(s.Order("key", "url", NOW), NOW + age) == expected
    assert not s.is_overdue(s.Order("key"), NOW + age)


def test_order_that_the_authority_returns_again_is_counted_once_and_stays_overdue() -> None:
    record = s.order_created(s.attempt_started(Record(), "key", NOW), "url", NOW)
    assert s.order_created(record, "url", NOW + HOUR) == record


def test_reload_keeps_the_reason_of_an_interrupted_attempt() -> None:
    record = s.retry_now(s.attempt_started(Record(), "key", NOW), NOW)
    assert s.last_failure(record) == s.INTERRUPTED


def test_ordinary_renewal_leaves_both_early_renewals() -> None:
    simulation = Simulation([HOST], lambda *_: "").run(58 * DAY)
    assert len(simulation.certificates[HOST]) == 2
    simulation.suggested = 0.0
    assert len(simulation.run(DAY).certificates[HOST]) == 4


@pytest.mark.parametrize(
    ("fails_validation", "delays"),
    [
        (False, [5, 10, 20, 40, 80, 160, 320, 640, 1280, 2560, HOUR, HOUR]),
        (True, [15, 120, 600, 1800, HOUR, 1.1 * HOUR, 1.21 * HOUR]),
    ],
)
def test_each_failure_delays_the_next_order_by_its_backoff(fails_validation, delays) -> None:
    record, now = s.Record(), NOW
    for delay in delays:
        record = s.attempt_started(record, "key", now)
        if fails_validation:
            record = s.validation_started(record, now)
        record = s.attempt_failed(record, s.Failure("rejected", ""), 0, now)
        assert s.plan({HOST: record}, [HOST], (), now).wake_at - now == pytest.approx(delay)
        now += delay
