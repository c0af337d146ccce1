"""The headline, outages, shares, timeline and certificate report, from views of HAProxy on virtual time."""

from collections import Counter
from itertools import groupby
from pathlib import Path
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from gossip.drain.health_query import (
    MAX_RESPONSE_BYTES,
    HealthLine,
    Severity,
    decode_health,
    encode_health,
    worst_first,
)
from lb.certificates.published import Certificate, CertificateSet
from lb.policy.assessment import AssessedPoll
from lb.policy.error_rate import ErrorRates
from lb.policy.traffic.report import JudgeReport, Kept
from lb.policy.view import (
    AttemptCounters,
    BackendView,
    Check,
    CheckState,
    Responses,
    ServerName,
    ServerView,
    Traffic,
    WorkerIdentity,
    WorkerView,
)
from lb.status import findings
from lb.status.backends import SHARED_CAUSE, BackendJudge, shares
from lb.status.certificates import DAY, certificate_report
from lb.status.metrics import MAX_SERVER_SERIES, server_metrics
from lb.status.model import FindingRow
from lb.status.outages import OutageKind, Outages
from lb.status.releases import releases_row
from lb.status.server_history import MAX_SERVER_EVENTS, ServerHistory
from lb.status.server_rows import drain_text
from tests.unit.lb.status.examples import health_of

UP = ServerView(Traffic.ACTIVE, check=Check(CheckState.PASSED))
DOWN = ServerView(Traffic.DOWN, check=Check(CheckState.REFUSED, "Connection refused"))
TIMED_OUT = ServerView(Traffic.DOWN, check=Check(CheckState.SLOW, code="L7TOUT"))
OVERLOADED = replace(TIMED_OUT, requests=5)
DRAINED = ServerView(Traffic.MAINTENANCE)
REDIRECTING = ServerView(Traffic.ACTIVE, check=Check(CheckState.PASSED, http_status=301))
SERVER = ServerName("api", "0")
NOW = 1_800_000_000


def servers_of(**backends: list[ServerView]) -> dict[ServerName, ServerView]:
    return {ServerName(name, str(n)): row for name, each in backends.items() for n, row in enumerate(each)}


def headline(backends, others):
    rows = [FindingRow("cluster", "", text, severity=severity) for severity, text in others]
    return findings.headline(backends, findings.with_backends(backends, rows, lambda _: None))


class Site:
    """A backend ``api`` whose counters grow second by second, and the outages that are reported about it."""

    def __init__(self, servers: int, state: ServerView = UP) -> None:
        self.now, self.report = 0.0, JudgeReport()
        self.servers = [state] * servers
        self.in_maintenance: set[str] = set()
        self.events: list[OutageKind] = []
        self._counts, self._total = [Responses()] * servers, Responses()
        self._rates, self.outages = ErrorRates(), Outages()
        self._judge = BackendJudge(self._rates)
        self.run(1)

    def run(self, seconds: int, *per_server: tuple[int, int], unrouted: int = 0) -> HealthLine:
        """Send (responses, errors) per server and second, and `unrouted` 503s. Return the last headline."""
        for _ in range(seconds):
            self.now += 1
            self._total += Responses(unrouted, unrouted)
            for index, counts in enumerate(per_server):
                self._counts[index] += Responses(*counts)
                self._total += Responses(*counts)
            rows = [
                replace(row, responses=each.total, errors=each.errors)
                for row, each in zip(self.servers, self._counts, strict=True)
            ]
            view = WorkerView(
                WorkerIdentity(1, 1),
                self.now,
                servers_of(api=rows),
                {"api": BackendView(self._total.total, self._total.errors)},
            )
            self._rates.observe(view)
            self.backends = backends = self._judge.health(
                ["api"], AssessedPoll(self._rates, view, self.now), self.in_maintenance, report=self.report
            )
            self.events += [event.kind for event in self.outages.observe(backends, self.now)]
        return headline(backends, [])


@pytest.mark.parametrize(
    ("api", "severity", "text"),
    [
        ([UP, UP], "ok", "3 of 3 servers healthy"),
        ([UP, DRAINED], "ok", "2 of 3 servers healthy, 1 drained"),
        ([UP, DOWN], "warning", "api: 1 of 2 servers healthy"),
        ([DOWN, DOWN], "critical", f"api: 0 of 2 servers healthy ({SHARED_CAUSE})"),
        ([DOWN, replace(DOWN, check=Check(CheckState.FAILED))], "critical", "api: 0 of 2 servers healthy"),
        ([], "critical", "api: no servers"),
        ([ServerView(Traffic.NO_WEIGHT)], "critical", "api: 1 of 1 server healthy, but none gets requests"),
        ([ServerView(Traffic.BACKUP)], "warning", "api: 1 of 1 server healthy, only backups in use"),
        ([REDIRECTING], "warning", "api: 1 of 1 server healthy, but the health check gets only redirects"),
        ([REDIRECTING, UP], "ok", "3 of 3 servers healthy"),
        (
            [replace(UP, check=Check(CheckState.SLOW))],
            "warning",
            "api: the health check times out at 1 server",
        ),
    ],
)
def test_headline_names_the_backend_that_has_a_problem(api, severity, text):
    view = WorkerView(servers=servers_of(web=[UP], api=api))
    assert headline(health_of(["web", "api"], view), []) == (severity, text)


def test_retries_at_a_server_that_has_gone_down_are_no_second_fault():
    site = Site(2)
    site.servers[0] = replace(UP, attempts=AttemptCounters(20, redispatched=20))
    site.servers[1] = replace(UP, attempts=AttemptCounters(20))
    assert site.run(1, (0, 0), (20, 0)) == ("warning", "api: requests are retried or cancelled, at 0")
    site.servers[0] = replace(site.servers[0], traffic=Traffic.DOWN)
    assert site.run(1) == ("warning", "api: 1 of 2 servers healthy")


def test_worst_problem_leads_the_headline():
    warnings = [HealthLine(Severity.WARNING, "w")] * 3
    backends = health_of(["api"], WorkerView(servers={SERVER: UP}))
    assert headline(backends, [*warnings, HealthLine(Severity.CRITICAL, "c")]) == (
        "critical",
        "c; w; w; 2 more",
    )


@pytest.mark.parametrize("rate", [1, 100])
def test_a_third_of_the_requests_failing_is_reported_once_within_8_seconds_and_so_is_its_end(rate):
    site, good, bad = Site(3), (rate, 0), (rate, rate)
    assert site.run(30, good, good, good).severity is Severity.OK
    assert site.run(8, good, bad, good).severity is Severity.CRITICAL
    assert site.events == [OutageKind.ERRORS]
    assert site.run(30, good, bad, good).text == "api: 33% of recent requests failed, at 1"
    assert site.run(25, good, good, good) == ("ok", "api: 3 of 3 servers healthy")
    assert site.events == [OutageKind.ERRORS, OutageKind.ENDED]


def test_errors_on_all_servers_point_to_a_shared_cause():
    assert SHARED_CAUSE in Site(2).run(5, (20, 4), (20, 5)).text
    assert SHARED_CAUSE not in Site(2).run(5, (20, 1), (20, 10)).text


def test_server_that_fails_twice_as_often_is_named():
    assert Site(2).run(8, (100, 100), (100, 50)).text == "api: 75% of recent requests failed, at 0"


def test_server_that_fails_a_little_less_often_is_not_taken_for_healthy():
    site = Site(3)
    text = site.run(5, (100, 59), (100, 49), (100, 69)).text
    assert text == f"api: 59% of recent requests failed ({SHARED_CAUSE})"


@pytest.mark.parametrize(
    ("api", "is_named"),
    [
        ([DRAINED, DRAINED, OVERLOADED], True),
        ([DRAINED, DRAINED, TIMED_OUT], False),  # without requests, the load explains nothing
        ([DRAINED, OVERLOADED, UP], False),  # the load does not explain why only one server is slow
        ([DRAINED, replace(DOWN, requests=5)], False),
        ([OVERLOADED, OVERLOADED], False),
        ([replace(TIMED_OUT, traffic=Traffic.DRAINED), OVERLOADED], False),  # drained because it hangs
        ([DRAINED], False),
    ],
)
def test_drains_are_named_if_all_other_servers_time_out(api, is_named):
    backends = health_of(["api"], WorkerView(servers=servers_of(api=api)))
    [finding] = findings.with_backends(backends, [], lambda _: None)
    assert ("the drained servers" in finding.note) is is_named


@pytest.mark.parametrize("seed", range(5))
def test_an_error_rate_near_the_threshold_does_not_make_the_severity_flap(seed):
    site, rng = Site(1), Random(seed)
    severities = [site.run(1, (20, sum(rng.random() < 0.05 for _ in range(20)))).severity for _ in range(180)]
    assert len(list(groupby(severities))) <= 4
    assert site.run(16, (20, 0)).severity is Severity.OK


def test_stray_errors_are_not_reported():
    site = Site(2)
    assert site.run(1, (1, 1)).severity is Severity.OK
    assert site.run(60, (1000, 1), (1000, 1)).severity is Severity.OK
    assert site.events == []


def test_failing_canary_is_a_warning_although_the_backend_has_few_errors():
    assert Site(2).run(5, (99, 0), (1, 1)) == ("warning", "api: 1% of recent requests failed, at 1")


def test_errors_that_reach_no_server_count():
    assert Site(1).run(5, (1, 0), unrouted=1) == ("critical", "api: 50% of recent requests failed")


def test_losing_the_last_server_is_one_outage_but_waiting_for_the_first_is_none():
    outages = Outages()
    assert not any(outages.observe(health_of(["api"], WorkerView()), now) for now in range(9))
    site = Site(1)
    site.servers = [DOWN]
    site.run(5)
    assert site.events == [OutageKind.NO_SERVER]
    site.run(5, unrouted=10)
    site.servers = [UP]
    site.run(25, (10, 0))
    assert site.events == [OutageKind.NO_SERVER, OutageKind.ENDED]


@pytest.mark.parametrize("errors", [(0, 10), (3, 3)], ids=["one server", "all servers alike"])
def test_servers_that_return_and_fail_requests_are_reported(errors):
    site = Site(2)
    site.servers = [DOWN, DOWN]
    site.run(2)
    site.servers = [UP, UP]
    site.run(2, (10, 0), (10, 0))
    site.run(20, (10, errors[0]), (10, errors[1]))
    assert site.events == [OutageKind.NO_SERVER, OutageKind.ERRORS]
    site.run(25, (10, 0), (10, 0))
    assert site.events == [OutageKind.NO_SERVER, OutageKind.ERRORS, OutageKind.ENDED]


@pytest.mark.parametrize(
    ("server", "errors", "is_remembered"),
    [(TIMED_OUT, 0, True), (TIMED_OUT, 10, True), (DRAINED, 0, False), (DRAINED, 10, True)],
)
def test_outage_is_remembered_after_its_end_unless_it_was_a_harmless_deploy(server, errors, is_remembered):
    site = Site(1)
    site.run(30)
    site.servers = [server]
    site.run(5, unrouted=errors)
    assert site.outages.since("api") == 32
    site.servers = [UP]
    site.run(30, (10, 0))
    assert site.outages.since("api") is None
    remembered = [(each.no_server_at, each.failed_at > 0) for each in site.outages.latest.values()]
    assert remembered == ([(36, errors > 0)] if is_remembered else [])


@pytest.mark.parametrize("first_seen", [DOWN, UP])
def test_errors_before_the_first_server_are_not_remembered_as_an_outage(first_seen):
    site = Site(1, first_seen)
    site.run(3, unrouted=10)
    site.servers = [UP]
    site.run(30, (10, 0))
    assert OutageKind.ENDED in site.events
    assert site.outages.latest == {}


@pytest.mark.parametrize("first_errors", [0, 10])
def test_errors_of_a_backend_that_has_served_for_a_while_are_remembered(first_errors):
    site = Site(1)
    site.run(30, (10, first_errors))
    site.run(5, (10, 10))
    assert site.outages.latest["api"].failed_at == site.now


def test_failing_canary_is_not_remembered_as_an_outage():
    site = Site(2)
    site.run(30, (99, 0), (1, 0))
    site.run(15, (99, 0), (1, 1))
    assert (site.events, site.outages.latest) == ([OutageKind.ERRORS], {})


def test_server_that_keeps_crashing_is_reported_once():
    site = Site(1)
    for _ in range(10):
        site.servers = [DOWN]
        site.run(5, unrouted=10)
        site.servers = [UP]
        site.run(10, (10, 0))
    assert site.events == [OutageKind.NO_SERVER]


def test_maintenance_page_is_no_outage_neither_during_nor_after_the_maintenance():
    site = Site(1)
    site.run(1, unrouted=50)  # the reload has finished, but gossip-lb does not know that yet
    site.in_maintenance, site.servers = {"api"}, [DOWN]
    assert site.run(30, unrouted=50) == ("warning", "api: in maintenance, 0 of 1 server healthy")
    site.in_maintenance, site.servers = set(), [UP]
    assert {site.run(1, (50, 0)).severity for _ in range(30)} == {Severity.OK}
    assert site.events == []


def test_errors_right_after_a_maintenance_are_reported():
    site = Site(1)
    site.in_maintenance = {"api"}
    site.run(5, unrouted=50)
    site.in_maintenance = set()
    assert site.run(2, (50, 50)).severity is Severity.CRITICAL


def test_number_of_error_series_is_limited_to_the_worst_servers():
    rates, count = ErrorRates(), MAX_SERVER_SERIES + 1
    servers = servers_of(api=[replace(UP, responses=100, errors=n + 1) for n in range(count)])
    for view in (WorkerView(), WorkerView(servers=servers)):
        rates.observe(view)
    _, ratios = server_metrics(AssessedPoll(rates, view, 0), ["api"])
    assert ratios.samples.keys() == {("api", str(n)) for n in range(1, count)}


def test_every_host_is_counted_in_the_text_of_the_releases():
    releases = releases_row("shop", Counter({"v4": 4, "v3": 3, "v2": 2, "v1": 1, "v0": 1, "": 1}))
    assert (
        releases.text
        == "shop: v4 on 4 of 12 hosts, v3 on 3, v2 on 2, other releases on 2, no release name on 1"
    )


def test_shares_follow_the_weights_of_the_serving_servers():
    weighted = [replace(UP, weight=weight) for weight in (95, 5)]
    assert list(shares(servers_of(api=[*weighted, DOWN, DRAINED], web=[UP])).values()) == [95, 5, 100]


def test_timeline_has_failures_and_drains_but_not_the_wait_for_a_first_check():
    history = ServerHistory()
    unchecked, restarted = replace(DOWN, check=Check(CheckState.PENDING)), replace(DOWN, check=UP.check)
    busy = ServerView(Traffic.DRAINED, requests=1)
    for row in (unchecked, UP, DOWN, DOWN, UP, busy, DRAINED, busy, restarted, UP):
        history.observe({SERVER: row}, 0.0)
    texts = [event.text for event in reversed(history.events)]
    assert texts == [
        "is down",
        "is healthy again",
        "gets no new requests",
        "is drained",
        "is back in rotation",
    ]


def test_timeline_is_limited():
    history = ServerHistory()
    for row in (UP, DOWN) * MAX_SERVER_EVENTS:
        history.observe({SERVER: row}, 0.0)
    assert len(history.events) == MAX_SERVER_EVENTS


def test_drain_in_progress_differs_from_a_finished_drain():
    cause = "by a deploy"
    assert drain_text(cause, 1, 5) == "draining, 1 request left, by a deploy"
    assert drain_text(cause, 0, 3 * 3600) == "drained for 3 h by a deploy"


@pytest.mark.parametrize(
    ("days", "lifetime", "severity", "text"),
    [
        (60, 90, "ok", "expires in 60 days"),
        (13, 90, "warning", "expires in 13 days"),
        (3, 6, "ok", "expires in 3 days"),
        (0.5, 6, "warning", "expires in less than a day"),
        (-0.1, 90, "critical", "has expired"),
    ],
)
def test_certificate_is_a_warning_when_its_renewal_is_overdue(days, lifetime, severity, text):
    end = NOW + days * DAY
    found = CertificateSet(
        (Certificate(path=Path(), names=("a.test",), not_after=end, not_before=end - lifetime * DAY),)
    )
    report = certificate_report(found, ["a.test/api", "b.test", "/static", "*"], NOW)
    assert [(each.severity, each.text) for each in report.certificates] == [(severity, text)]
    assert report.uncovered_hosts == ("b.test",)


@given(st.lists(st.builds(HealthLine, st.sampled_from(Severity), st.text("aä :0", max_size=900))))
def test_response_for_top_keeps_the_worst_lines_and_counts_the_rest(lines):
    payload = encode_health(lines)
    decoded, ordered = decode_health(payload), worst_first(lines)
    assert len(payload) <= MAX_RESPONSE_BYTES
    if decoded != ordered:
        *kept, last = decoded
        assert kept == ordered[: len(kept)]
        assert last.severity is ordered[len(kept)].severity
        assert last.text.startswith(f"{len(lines) - len(kept)} more")


def test_an_overloaded_backend_is_a_warning_although_no_response_is_an_error():
    site = Site(2)
    site.report = JudgeReport(overloaded={"api": 6.2})
    text = "api: 2 of 2 servers healthy (overloaded: requests wait 6 s longer than usual)"
    assert site.run(1, (10, 0), (10, 0)) == (Severity.WARNING, text)


@pytest.mark.parametrize("reason", Kept)
def test_a_failing_server_in_rotation_has_a_reason(reason):
    site = Site(2)
    site.report = JudgeReport({} if reason is Kept.NO_EVIDENCE else {SERVER: reason})
    line = site.run(3, (10, 10), (10, 0))
    assert site.backends[0].kept == {SERVER.server: reason}
    [finding] = findings.backend_findings(site.backends[0], [], site.now)
    assert "0 is not ejected, because" in finding.remedy
    assert "ejected" not in line.text


@pytest.mark.parametrize(("errors", "blamed"), [((0, 0), ()), ((0, 1), ("1",)), ((90, 1), ("0",))])
def test_5xx_are_blamed_on_their_senders_but_only_on_failing_servers_if_there_are_any(errors, blamed):
    site = Site(2)
    site.run(1, (100, errors[0]), (100, errors[1]))
    [api] = site.backends
    assert (api.sending_5xx, api.has_sent_5xx) == (blamed, any(errors))
    assert (api.from_servers.total, api.from_servers.errors) == (200, sum(errors))


def test_backend_counts_the_requests_in_flight_and_those_without_a_response_header():
    rates = ErrorRates()
    busy = replace(UP, requests=5, responses=2, attempts=AttemptCounters(5))
    for view in (WorkerView(), WorkerView(servers=servers_of(api=[busy, busy]))):
        rates.observe(view)
    [api] = BackendJudge(rates).health(["api"], AssessedPoll(rates, view, 0))
    assert (api.requests, api.waiting) == (10, 6)
