"""The scheduler of automatic certificates, on virtual time."""

import math
from collections import defaultdict
from itertools import pairwise
from random import Random

import pytest

from lb.certificates.automatic import scheduler as s
from lb.certificates.automatic.scheduler import DAY, HOUR, Failure, Record, Task

NOW, YEAR, WEEK = 1_800_000_000.0, 365 * DAY, 7 * DAY
HOST = "shop.example.com"
REJECTED = Failure("rejected", "no")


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
            self.orders.append(now)
            record = s.validation_started(s.order_created(record, f"{host}/{now}", now), now)
            if fault.startswith("wrong DNS"):
                self.failed_validations[host].append(now)
                return record if fault.endswith("killed") else s.attempt_failed(record, REJECTED, 0, now)
            self.finalized[record.order.url] = now
            self.certificates[host].append(now)
        record = s.validation_passed(record, now)
        if fault == "killed after finalization":
            return record
        not_before = self.finalized[record.order.url]
        return s.certificate_issued(record, "chain", (not_before, not_before + self.lifetime), 0.5)

    def check_limits(self) -> None:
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
    random, hosts = Random(seed), [f"{number}.example.com" for number in range(3)]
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
    hosts = [f"{number}.example.com" for number in range(80)]
    simulation = Simulation(hosts, lambda host, _: "" if host == HOST else "wrong DNS").run(HOUR)
    hosts.append(HOST)
    assert simulation.run(10).certificates[HOST]
    simulation.run(4 * HOUR).check_limits()


def test_first_orders_of_many_names_wait_for_the_order_limit() -> None:
    simulation = Simulation([f"{number}.example.com" for number in range(310)], lambda *_: "")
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
    assert next_attempt(issued(not_before=NOW - YEAR)) == NOW + 2 * DAY


def test_clock_that_is_set_back_ends_the_backoff() -> None:
    assert next_attempt(s.attempt_started(Record(), "key", NOW + YEAR)) == NOW


def test_failure_keeps_the_certificate_and_limits_retry_after() -> None:
    record = s.attempt_failed(s.attempt_started(issued(), "new key", NOW), REJECTED, YEAR, NOW)
    assert (record.certificate, record.retry_at) == (issued().certificate, NOW + s.MAX_WAIT)


def test_new_names_start_before_retries_and_tasks_are_limited() -> None:
    hosts = [f"{number}.example.com" for number in range(10)]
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
