"""The facts about traffic, from HAProxy's statistics to the words of the status."""

import re

import pytest
from msgspec.structs import replace

from gossip.deploy_host.real_host import run_blocking
from gossip.drain.health_query import Severity
from gossip.system.wall_clock import WallClock
from lb.cli.format_status import WIDTH, format_status
from lb.haproxy.api import show_stat
from lb.policy.assessment import AssessedPoll
from lb.policy.error_rate import ErrorRates
from lb.policy.view import AttemptCounters, ServerName, ServerView, Traffic, WorkerIdentity, WorkerView
from lb.status.findings import flapping_findings
from lb.status.model import BackendRow, ChangeRow, CommandStatus, Digests, HoldRow, ServerRow
from lb.status.outages import Outage
from lb.status.server_history import ServerEvent, ServerState
from lb.status.traffic_highlight import with_highlight
from lb.status.traffic_report import TrafficReport, main_facts
from tests.support.exchanges.model import BACKEND, FRONTEND, NO_ROUTE, Statistics


class Site:
    """A backend whose statistics are polled every second."""

    def __init__(self, servers="abc"):
        self.rates, self.now, self.pid, self.servers = ErrorRates(), 0, 1, list(servers)
        self.report, self.haproxy = TrafficReport(self.rates), Statistics()
        self.down, self.severity, self.holds = set(), Severity.OK, ()
        self.outages = {}
        self.backend, self.rows, self.rest, self.hung = (
            {},
            {},
            {},
            set(),
        )  # what differs from a healthy status
        self.run(1)

    def healthy(self, count=3):
        return [(name, 200, count) for name in self.servers]

    def run(self, seconds, *each_second):
        for _ in range(seconds):
            for responses in each_second:
                self.haproxy.send(*responses)
            self.now += 1
            parsed = run_blocking(show_stat.parse(self.haproxy.table(self.servers, self.down)))
            self.view = WorkerView(WorkerIdentity(self.pid, 0), self.now, *parsed, self.haproxy.requests)
            self.rates.observe(self.view)
            if self.report.history.is_due(self.now):
                self.report.record(self.view, ["web"], self.now)

    @property
    def status(self):
        numbers = dict.fromkeys(("servers", "healthy", "drained", "down", "serving"), 0)
        rates = {"responses_per_second": 0, "errors_per_second": 0}
        backend = BackendRow(name="web", severity=self.severity, summary="web", routes=(), **numbers, **rates)
        row = {"backend": "web", "address": "", "gossip": "alive", "haproxy": "UP", "sessions": 0, "since": 1}
        servers = tuple(
            ServerRow(name=each, member=each, notes=(), share=33.3, **row | self.rows.get(each, {}))
            for each in self.servers
        )
        texts = dict.fromkeys(("phase", "waits_for", "remedy", "problem"), "")
        rest = {"since": 1, "drifted": {}, "changes": (), "digests": Digests("a", "a", "a"), "frozen": None}
        status = CommandStatus(
            severity=Severity.OK,
            headline="web",
            backends=(replace(backend, **self.backend),),
            servers=servers,
            holds=self.holds,
            verdict="ok",
            drained=(),
            **texts,
            **rest | self.rest,
        )
        poll = AssessedPoll(self.rates, self.view, self.now)
        return self.report.add_to(status, poll, WallClock(self.now, self.now), self.hung, self.outages)

    @property
    def web(self):
        return self.status.backends[0].recent_traffic

    @property
    def changes(self):
        return [change.text for change in self.web.changes]

    @property
    def differences(self):
        return {
            each.name: [d.text for d in each.recent_traffic.differences]
            for each in self.status.servers
            if each.recent_traffic.differences
        }


def test_healthy_backend_has_one_line_of_facts_and_fits_80_columns():
    site = Site(["059bc99e44ed", "web-2", "a-name-of-18-chars"])
    site.run(100, *site.healthy(30))
    lines = format_status(site.status, site.now).splitlines()
    assert lines[0] == "OK: web"
    assert lines[5] == "  90 responses/s: 100% 2xx; response time 10 ms"
    assert [line.split()[5:10] for line in lines[7:]] == [["30", "0%", "0%", "0%", "10ms"]] * 3
    assert max(map(len, lines)) <= WIDTH


@pytest.mark.parametrize(
    ("odd", "text"),
    [
        (("b", 404, 2), "4xx: 40% here, 0% at the other servers"),
        (("b", 302, 3), "3xx: 50% here, 0% at the other servers"),
        (("b", 500, 1), "5xx: 25% here, 0% at the other servers"),
        (("b", 200, 3, 5990), "response time: 3 s here, 10 ms at the other servers"),
    ],
)
def test_server_that_differs_from_its_peers_is_named(odd, text):
    site = Site()
    site.run(30, *site.healthy(), odd)
    assert site.differences == {"b": [text]}
    assert text in " ".join(format_status(site.status, site.now).split())
    assert site.status.highlight == f"b differs in web ({text})"


def test_only_the_differences_that_the_first_line_lacks_are_listed():
    site = Site()
    site.run(30, *site.healthy(), ("b", 404, 9), ("c", 302, 1))
    text = " ".join(format_status(site.status, site.now).split())
    assert (text.count("4xx: 75% here"), text.count("differs in 4xx")) == (1, 1)
    assert [fact for fact in main_facts(site.status, site.now) if " here" in fact] == [
        "web on c: 3xx: 25% here, 0% at the other servers"
    ]


@pytest.mark.parametrize(
    "traffic",
    [
        [("a", 404, 5), ("b", 404, 5), ("c", 404, 6)],
        [("a", 200, 100), ("b", 200, 100), ("b", 404, 4)],
        [("b", 200, 3, 190)],
        [("a", 200, 30, 1000), ("b", 200, 30, 1500), ("c", 200, 30, 1000)],
    ],
    ids=["a scanner", "a small share", "an unnoticeable time", "a similar time"],
)
def test_ordinary_variation_is_no_difference(traffic):
    site = Site()
    site.run(30, *site.healthy(), *traffic)
    assert site.differences == {}


def test_4xx_of_a_server_counts_for_its_backend_even_if_the_backend_has_missed_it():
    site = Site()
    site.haproxy.send("a", 413, 4)
    site.haproxy.counts[BACKEND].update(hrsp_4xx=-4, hrsp_2xx=4)
    site.run(1)
    assert site.web.by_class == {"2xx": 0, "3xx": 0, "4xx": 4, "5xx": 0}


def test_a_few_responses_are_not_compared():
    site = Site()
    site.run(1, ("a", 200, 50), ("b", 404, 4, 3000))
    assert site.differences == {}


def test_own_responses_are_counted_where_haproxy_sent_them():
    site = Site()
    own = [(BACKEND, 429, 4, 0, True), (BACKEND, 401, 1), (BACKEND, 301, 2), (BACKEND, 503, 3)]
    early = [(FRONTEND, 403, 5, 0, True), (FRONTEND, 308, 6), (NO_ROUTE, 404, 7), (FRONTEND, 200, 9)]
    site.run(30, ("a", 404, 1), ("b", 302, 1), ("c", 500, 1), *own, *early)
    assert site.web.from_haproxy == {"denied": 60, "other 4xx": 15, "redirected": 30, "no server": 45}
    assert site.web.by_class == {"2xx": 0, "3xx": 45, "4xx": 90, "5xx": 60}
    assert site.status.without_backend.from_haproxy == {"unrouted": 105, "denied": 75, "redirected": 90}
    text = " ".join(format_status(site.status, site.now).split())
    assert "HAProxy itself answered: of the last 195, 60 denied or rate-limited by a rule;" in text
    assert "reached no backend 18 responses/s: 33% 3xx, 67% 4xx;" in text
    assert list(main_facts(site.status, site.now))[-1].startswith("without a backend: 18 responses/s")


@pytest.mark.parametrize("where", [BACKEND, FRONTEND])
def test_denial_with_status_503_is_one_response(where):
    site = Site()
    site.run(1, (where, 503, 4, 0, True), (where, 403, 2, 0, True), (where, 503, 1))
    row = site.web if where == BACKEND else site.status.without_backend
    assert (row.responses, row.from_haproxy) == (7, {"denied": 6, "no server": 1})


@pytest.mark.parametrize("unseen", [0, 5])
def test_responses_of_a_departed_server_are_not_haproxys_own(unseen):
    site = Site()
    site.run(5, ("a", 200, 9), ("c", 500, 3), ("c", 404, 3), ("c", 302, 3))
    site.servers.pop()
    site.run(1, ("c", 500, unseen), (BACKEND, 403, 2, 0, True))
    site.run(1, (BACKEND, 503, 1))
    assert site.web.from_haproxy == {"denied": 2, "no server": 1}
    assert site.web.by_class["5xx"] == 16 + unseen


def test_responses_of_a_server_in_a_deploy_are_not_haproxys_own():
    site = Site()
    site.run(5, ("c", 500, 3))
    in_maintenance = {
        name: replace(each, traffic=Traffic.MAINTENANCE) for name, each in site.view.servers.items()
    }
    site.rates.observe(replace(site.view, servers=in_maintenance))
    assert (site.web.responses, site.web.from_haproxy) == (15, {})


def test_counters_that_a_new_worker_has_inherited_are_not_recent():
    site = Site()
    site.run(1, ("a", 500, 400), (FRONTEND, 403, 50, 0, True))
    site.run(30, *site.healthy())
    site.pid, site.haproxy.requests = 2, 0
    site.run(5, *site.healthy())
    assert site.web.by_class == {"2xx": 14 * 9, "3xx": 0, "4xx": 0, "5xx": 0}
    assert site.status.without_backend.responses == 0


@pytest.mark.parametrize(
    ("denied", "pages", "caveat"), [(9, 1, ", but 90% of the recent responses were 4xx"), (8, 1, "")]
)
def test_first_line_says_if_nearly_no_client_gets_a_page(denied, pages, caveat):
    site = Site()
    site.run(30, (FRONTEND, 429, denied, 0, True), ("a", 200, pages))
    assert format_status(site.status, site.now).splitlines()[0] == f"OK: web{caveat}"


@pytest.mark.parametrize(
    ("after", "text"),
    [
        ([("a", 200, 9)], ""),
        ([("a", 200, 3), ("a", 404, 6)], "4xx rose from 0% to 67% in web"),
        ([], "traffic fell from 9/s to 0/s in web"),
        ([("a", 200, 30), ("a", 404, 10)], "traffic rose from 9/s to 40/s in web"),
        ([("a", 200, 7, 1000), ("a", 404, 2, 1000)], "response time rose from 10 ms to 1 s in web"),
        (
            [("a", 200, 6), ("b", 200, 2), ("b", 404, 1)],
            "b differs in web (4xx: 33% here, 0% at the other servers)",
        ),
    ],
)
def test_first_line_names_the_largest_current_difference_or_change(after, text):
    site = Site()
    site.run(100, ("a", 200, 9))
    site.run(60, *after)
    assert re.sub(r" \(\d+ s ago\)$", "", site.status.highlight) == text
    change = text.removesuffix(" in web")
    assert not text or " ".join(format_status(site.status, site.now).split()).count(change) == 1


NO_SERVER = Outage(140, 152, no_server_at=152)
ERRORS = Outage(120, 155, failed_at=155)


@pytest.mark.parametrize("rate", [2, 30, 90])
@pytest.mark.parametrize(
    ("outage", "severity", "text"),
    [
        (NO_SERVER, "ok", "web had no server in rotation 9 s ago"),
        (NO_SERVER, "warning", "web had no server in rotation 9 s ago"),
        (NO_SERVER, "critical", ""),
        (
            replace(ERRORS, no_server_at=140),
            "ok",
            "web had no server in rotation 21 s ago, and requests failed",
        ),
        (ERRORS, "ok", "web has just recovered from failing requests"),
        (replace(NO_SERVER, failed_at=10), "ok", "web had no server in rotation 9 s ago"),
    ],
)
def test_first_line_names_an_outage_that_has_just_ended_instead_of_its_symptoms(rate, outage, severity, text):
    site = Site()
    site.run(100, ("a", 200, 30))
    site.run(60, ("a", 200, rate, 1000))
    site.outages, site.severity = {"web": outage}, Severity(severity)
    assert any(each.startswith("response time rose") for each in site.changes)
    assert site.status.highlight == text


@pytest.mark.parametrize("outage", [NO_SERVER, ERRORS])
def test_first_line_drops_an_outage_after_a_minute(outage):
    site = Site()
    site.outages, site.now = {"web": outage}, outage.seen_at + 59
    assert site.status.highlight
    site.now += 1
    assert site.status.highlight == ""


def test_backend_whose_traffic_is_unknown_has_no_highlight():
    site = Site()
    status = replace(site.status, backends=(replace(site.status.backends[0], recent_traffic=None),))
    poll = AssessedPoll(site.rates, site.view, 160)
    assert with_highlight(status, poll, (), {"web": NO_SERVER}, 160) == status


def test_first_line_does_not_call_an_outage_past_that_a_maintenance_page_hides():
    site = Site()
    site.outages, site.now, site.severity = {"web": NO_SERVER}, 160, Severity.WARNING
    site.backend = {"is_in_maintenance": True}
    assert site.status.highlight == ""


def test_first_line_names_a_lost_host_instead_of_the_errors_that_it_has_caused():
    site = Site()
    site.outages, site.now, site.rows["b"] = {"web": ERRORS}, 160, {"gossip": "failed"}
    assert site.status.highlight == "the agent of b has failed"


def test_first_line_names_a_slow_server_instead_of_the_mean_that_it_raises():
    site = Site()
    site.run(100, *site.healthy())
    site.run(60, ("a", 200, 3), ("b", 200, 3, 5000), ("c", 200, 3))
    assert site.changes[0].startswith("response time rose")
    assert site.status.highlight.startswith("b differs in web (response time: 5 s here")


def test_errors_that_a_finding_states_are_no_difference_and_no_change():
    site = Site()
    site.severity, site.rows["b"] = Severity.WARNING, {"is_failing": True}
    site.backend = {"failing_servers": ("b",)}
    site.run(100, *site.healthy())
    site.run(60, *site.healthy(2), ("b", 500, 3))
    assert "5xx: " in site.differences["b"][0]
    assert "5xx rose" in site.changes[0]
    assert not re.search("5xx: |5xx rose|differs", format_status(site.status, site.now))


def removals(*events):
    """Return the changes of the server d. Each event has its age in seconds at time 1,000, and a reason."""
    what = {"arrived": "added"}
    return tuple(
        ChangeRow(1000 * (1000 - age), "web/d", "d", what.get(reason, "removed"), reason, "", (), 0)
        for age, reason in events
    )


@pytest.mark.parametrize(
    ("events", "text"),
    [
        ([(40, "failed")], "d has failed, and was removed from web 40 s ago"),
        ([(599, "failed")], "d has failed, and was removed from web 9 min ago"),
        ([(600, "failed")], ""),
        ([(10, "arrived"), (40, "failed")], ""),
        ([(40, "left")], ""),
        ([(10, "left"), (20, "left")], ""),
        (
            [(5, "arrived"), (10, "left"), (20, "left"), (30, "left")],
            "d was removed from web 3 times in 10 min",
        ),
    ],
)
def test_first_line_names_a_host_that_is_lost_or_keeps_leaving(events, text):
    site = Site()
    site.now, site.rest = 1000, {"changes": removals(*events)}
    assert site.status.highlight == text
    site.severity = Severity.CRITICAL
    assert site.status.highlight == ""


@pytest.mark.parametrize(("rejected", "start"), [(3, "d has failed"), (21, "4xx rose")])
def test_lost_host_counts_with_its_share_of_the_responses(rejected, start):
    site = Site()
    site.now, site.rest = 840, {"changes": removals((40, "failed"))}
    site.backend = {"servers": 3, "responses_per_second": 30}
    site.run(100, ("a", 200, 30))
    site.run(60, ("a", 200, 30 - rejected), ("a", 404, rejected))
    assert site.status.highlight.startswith(start)


def test_first_line_names_a_failed_agent_and_a_hung_server():
    site = Site()
    site.hung = {("c", "web", "")}
    assert site.status.highlight == "c has stopped responding in web"
    site.rows["b"] = {"gossip": "failed"}
    assert site.status.highlight == "the agent of b has failed"


def test_first_line_names_a_crashing_server_and_the_note_adds_only_the_remedy():
    site = Site()
    events = [ServerEvent(0, ServerName("web", "b"), ServerState.DOWN, ServerState.UP, "")] * 3
    site.rest = {"findings": tuple(flapping_findings(events, 1))}
    text = format_status(site.status, 1)
    first, note, *_ = text.splitlines()
    assert first == "OK: web, but web: b went down 3 times in 10 min; read the notes"
    assert note.startswith("note: the application on b")


@pytest.mark.parametrize(
    ("waiting", "responses", "is_named"),
    [
        ((0, 8), 4, True),
        ((0, 7), 4, False),
        ((0, 8), 5, False),
        ((2, 8), 0, True),
        ((3, 8), 0, False),
        ((8,), 0, False),
        ((0, 8), 0, False),  # long polls, and a new server that has had no request
    ],
)
def test_first_line_names_a_server_that_is_too_slow_to_have_a_response_time(waiting, responses, is_named):
    def view(at, counts):
        servers = {
            ServerName("web", f"s{number}"): ServerView(
                Traffic.ACTIVE,
                requests=count,
                responses=at * responses,
                attempts=AttemptCounters(count + at * responses),
            )
            for number, count in enumerate(counts)
        }
        return WorkerView(WorkerIdentity(2, 0), 1 + at, servers)

    site = Site()
    site.rates.observe(view(0, [0] * len(waiting)))
    site.view = view(1, waiting)
    site.rates.observe(site.view)
    assert site.status.highlight == ("8 requests wait for a response from s1 in web" if is_named else "")


@pytest.mark.parametrize(
    ("peer", "own", "is_named"),
    [
        pytest.param((20, 0), (8, 8), True, id="large packets are lost"),
        pytest.param((20, 0), (7, 7), False, id="a few downloads"),
        pytest.param((20, 0), (20, 8), False, id="streams beside pages"),
        pytest.param((20, 3), (8, 8), False, id="the peer has streams too"),
        pytest.param((0, 0), (8, 8), False, id="only streams, and a new server"),
    ],
)
def test_first_line_names_a_server_that_alone_finishes_no_response(peer, own, is_named):
    def view(at, *counts):
        servers = {
            ServerName("web", f"s{number}"): ServerView(
                Traffic.ACTIVE,
                requests=unfinished,
                responses=responses,
                response_time=0.02,
                attempts=AttemptCounters(responses),
            )
            for number, (responses, unfinished) in enumerate(counts)
        }
        return WorkerView(WorkerIdentity(2, 0), at, servers)

    site = Site()
    site.rates.observe(view(1, (0, 0), (0, 0)))
    site.view = view(2, peer, own)
    site.rates.observe(site.view)
    assert site.status.highlight == ("8 responses from s1 in web have not finished" if is_named else "")


def test_first_line_names_no_improvement_and_no_single_visitor():
    site = Site()
    site.run(100, ("a", 200, 1), ("a", 404, 8))
    site.run(60, ("a", 200, 9))
    assert (site.changes, site.status.highlight) == (["4xx fell from 89% to 0%"], "")
    site = Site()
    site.run(100, ("a", 200, 1))
    site.run(60)
    assert (site.changes, site.status.highlight) == (["traffic fell from 1/s to 0/s"], "")


def test_first_line_drops_a_change_that_has_faded():
    site = Site()
    site.run(100, ("a", 200, 50))
    for rejected in range(10, 0, -1):
        site.run(60, ("a", 200, 50 - rejected), ("a", 404, rejected))
    assert (site.changes, site.status.highlight) == (["4xx rose from 0% to 20%"], "")


@pytest.mark.parametrize(
    ("severity", "status", "is_named"),
    [("ok", 500, True), ("warning", 500, False), ("warning", 404, True), ("critical", 404, False)],
)
def test_first_line_does_not_repeat_the_headline(severity, status, is_named):
    site = Site()
    site.severity = Severity(severity)
    site.run(100, *site.healthy())
    site.run(60, *site.healthy(2), ("b", status, 3))
    assert bool(site.status.highlight) == is_named


@pytest.mark.parametrize(
    ("kind", "phase", "seconds", "text"),
    [
        ("deploy", "running", 120, "the deploy on a has not ended after 2 min"),
        ("deploy", "running", 119, ""),
        ("deploy", "waiting", 120, ""),
        ("drain", "running", 120, ""),
    ],
)
def test_first_line_names_a_long_deploy(kind, phase, seconds, text):
    site = Site()
    site.holds = (HoldRow("a", "1", kind, phase, "web", 1000 * site.now, "", ""),)
    site.run(seconds)
    assert site.status.highlight == text


@pytest.mark.parametrize("offset", [0, 3, 7])
@pytest.mark.parametrize(
    ("after", "texts"),
    [
        ([], ["traffic fell from 9/s to 0/s"]),
        ([("a", 200, 30)], ["traffic rose from 9/s to 30/s"]),
        ([("a", 200, 6), ("b", 500, 3)], ["5xx rose from 0% to 33%"]),
        ([(BACKEND, 429, 9, 0, True)], ["4xx rose from 0% to 100%"]),
        ([("a", 200, 14), ("a", 404, 0)], []),
    ],
)
def test_last_marked_change_has_its_time_and_both_values(offset, after, texts):
    site = Site()
    site.run(100 + offset, *site.healthy())
    changed_at = site.now
    site.run(25, *after)
    assert [text.partition(" to ")[0] for text in site.changes] == [
        text.partition(" to ")[0] for text in texts
    ]
    site.run(200, *after)
    assert site.changes == texts
    assert [change.at / 1000 for change in site.web.changes] == [pytest.approx(changed_at, abs=10)] * len(
        texts
    )


def test_change_of_the_response_time_is_shown_with_its_age():
    site = Site("a")
    site.run(60, ("a", 200, 2, 100))
    site.run(130, ("a", 200, 2, 2000))
    assert "response time rose from 100 ms to 2 s in web (2 min ago)" in format_status(site.status, site.now)


def test_only_the_last_change_of_a_measure_is_shown():
    site = Site()
    site.run(60, *site.healthy())
    site.run(60, ("a", 500, 9))
    site.run(60, *site.healthy())
    assert site.changes == ["5xx fell from 100% to 0%"]


def test_arrival_of_servers_and_traffic_at_the_start_is_not_a_change():
    site = Site("")
    site.run(12)
    site.servers = list("abc")
    site.run(60, *site.healthy())
    assert site.changes == []


def test_lost_server_is_a_change_without_any_traffic():
    site = Site("ab")
    site.run(30)
    site.servers.pop()
    site.run(6)
    assert site.changes == ["servers in rotation fell from 2 to 1"]
    site.run(4)
    site.down.add("a")
    site.run(6)
    assert site.changes == ["servers in rotation fell from 1 to 0"]


def test_history_keeps_15_minutes_across_a_reload():
    site = Site()
    site.run(100, ("a", 500, 9))
    site.run(500, *site.healthy())
    site.pid, site.haproxy = 2, Statistics()
    site.run(500, *site.healthy())
    history = site.web.history
    assert sum(sample.duration for sample in history) == 900_000
    assert {tuple(sample.by_class.values()) for sample in history} == {(90, 0, 0, 0)}
    assert (site.changes, history[-1].response_time) == ([], 0.01)


def test_requests_without_a_backend_have_a_history_in_which_only_their_rate_changes():
    site = Site("")
    site.run(40, (FRONTEND, 308, 2))
    site.run(20, (NO_ROUTE, 404, 9))
    row = site.status.without_backend
    assert [change.text for change in row.changes] == ["traffic rose from 2/s to 9/s"]
    assert [sum(sample.by_class.values()) for sample in row.history] == [20] * 4 + [90] * 2


@pytest.mark.parametrize(("worse_backends", "samples"), [(19, 1), (20, 0)])
def test_only_the_20_worst_backends_have_samples_and_only_those_with_responses(worse_backends, samples):
    site = Site("a")
    site.run(10, ("a", 200, 1))
    site.run(10)
    [web] = site.status.backends
    backends = (*(replace(web, name=str(n)) for n in range(worse_backends)), web)
    status = replace(site.status, backends=backends)
    status = site.report.add_to(
        status, AssessedPoll(site.rates, site.view, site.now), WallClock(site.now, site.now), (), {}
    )
    assert len(status.backends[-1].recent_traffic.history) == samples


def test_facts_for_other_hosts_omit_what_is_empty_or_unknown():
    status = Site("a").status
    assert list(main_facts(status, 0)) == ["web: no recent responses"]
    backends, servers = ((replace(row, recent_traffic=None),) for row in (*status.backends, *status.servers))
    assert (
        list(main_facts(replace(status, backends=backends, servers=servers, without_backend=None), 0)) == []
    )
