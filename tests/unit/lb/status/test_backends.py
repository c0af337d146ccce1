"""The headline, the shares, the timeline and the certificate report, from samples of HAProxy's statistics."""

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.drain.health_query import (
    MAX_RESPONSE_BYTES,
    HealthLine,
    Severity,
    decode_health,
    encode_health,
    worst_first,
)
from lb.certificates.selection import Certificate, CertificateSet
from lb.haproxy.api.statistics import ServerStatistics
from lb.haproxy.config.parser import ServerName
from lb.status.backends import backend_health, headline, shares
from lb.status.certificates import DAY, certificate_metrics, certificate_report
from lb.status.server_detail import DrainCause, drain_text
from lb.status.server_history import MAX_SERVER_EVENTS, RATE_WINDOW, ServerHistory

UP = ServerStatistics("UP", 0, check="L4OK")
DOWN = ServerStatistics("DOWN", 0, check="L4CON", error="Connection refused")
DRAINED = ServerStatistics("MAINT", 0)
SERVER = ServerName("api", "0")
NOW = 1_800_000_000


def rows(**backends: list[ServerStatistics]) -> dict[ServerName, ServerStatistics]:
    return {ServerName(name, str(n)): row for name, each in backends.items() for n, row in enumerate(each)}


@pytest.mark.parametrize(
    ("api", "severity", "text"),
    [
        ([UP, UP], "ok", "3 of 3 servers healthy"),
        ([UP, DRAINED], "ok", "2 of 3 servers healthy, 1 drained"),
        ([UP, DOWN], "warning", "api: 1 of 2 servers healthy"),
        ([DOWN, DOWN], "critical", "api: 0 of 2 servers healthy"),
        ([], "critical", "api: no servers"),
        (
            [ServerStatistics("UP", 0, weight=0)],
            "critical",
            "api: 1 of 1 server healthy, but none gets requests",
        ),
        (
            [ServerStatistics("UP", 0, is_backup=True)],
            "warning",
            "api: 1 of 1 server healthy, only backups in use",
        ),
    ],
)
def test_headline_names_the_backend_that_has_a_problem(api, severity, text):
    assert headline(backend_health(["web", "api"], rows(web=[UP], api=api)), []) == (severity, text)


def test_shares_follow_the_weights_of_the_serving_servers():
    weighted = [ServerStatistics("UP", 0, weight=weight) for weight in (95, 5)]
    assert list(shares(rows(api=[*weighted, DOWN, DRAINED], web=[UP])).values()) == [95, 5, 100]


def test_timeline_has_failures_and_drains_but_not_the_wait_for_a_first_check():
    history = ServerHistory()
    unchecked, restarted = ServerStatistics("DOWN", 0, check="INI"), ServerStatistics("DOWN", 0, check="L4OK")
    for row in (unchecked, UP, DOWN, DOWN, UP, ServerStatistics("DRAIN", 1), DRAINED, restarted, UP):
        history.observe({SERVER: row}, 0.0)
    texts = [event.text for event in reversed(history.events)]
    assert texts == ["is down", "is healthy again", "is draining", "is drained", "is back in rotation"]


def test_timeline_is_limited():
    history = ServerHistory()
    for row in (UP, DOWN) * MAX_SERVER_EVENTS:
        history.observe({SERVER: row}, 0.0)
    assert len(history.events) == MAX_SERVER_EVENTS


def test_rates_cover_only_the_window_and_survive_a_reload():
    history = ServerHistory()
    for at, responses, errors in ((0, 0, 0), (1, 5000, 0), (6, 5050, 10), (1 + RATE_WINDOW, 50, 10)):
        history.observe({SERVER: ServerStatistics("UP", 0, responses=responses, errors=errors)}, at)
    assert history.rates("api") == (10, 1)


def test_drain_in_progress_differs_from_a_finished_drain():
    cause = DrainCause("by a deploy")
    assert drain_text(cause, 1, 5) == "draining, 1 request left, by a deploy"
    assert drain_text(cause, 0, 3 * 3600) == "drained for 3 hours by a deploy"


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
    assert certificate_metrics(found, report)[0].samples == {"a.test": int(end)}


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
