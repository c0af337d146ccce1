"""``gossip deploy`` on a virtual clock: when its command runs, and what is true when it has ended."""

import pytest
from msgspec.structs import replace

from gossip.deploy.balancers import ABSENT_AFTER
from gossip.deploy.deploy import ASK_INTERVAL, CANCEL_TIME, LEFTOVER_TIME, deploy
from gossip.deploy.host import AgentLostError, Interrupted, MemberView
from gossip.deploy.outcome import Result
from gossip.deploy.own_hold import RECONNECT_TIME
from gossip.deploy.soak import MAX_EXTENSION
from gossip.drain import protocol
from gossip.drain.hold_query import MAX_KNOWN_FAILURES, Counters, Question, Report, Verdict
from gossip.drain.holds import Kind, Phase, Target
from gossip.drain.releases import releases_in
from gossip.errors import ConfigError
from tests.unit.deploy.virtual_host import API, EPOCH, WEB, YES, VirtualHost, hold

TURN, DRAIN, USE = Question.TURN, Question.DRAIN, Question.USE
QUEUED = Report(Verdict.QUEUED, "behind web-2", ahead=1)
UNHEALTHY = Report(Verdict.UNHEALTHY, "health check: 503")
ROLE = {"role": "backend", "port": "80"}
V2 = "x:v2"


@pytest.fixture
def host():
    return VirtualHost()


def assert_untouched(host, outcome, result, tags=WEB):
    assert (outcome.result, outcome.changed, "command" in host.events) == (result, False, False)
    assert outcome.message.endswith("Nothing was changed.")
    assert (host.tags, bool(outcome.exit_code)) == (tags, True)


def assert_failed(host, outcome, result, *services):
    assert (outcome.result, outcome.drained, outcome.changed) == (result, services, True)
    assert [(each.phase, each.services) for each in host.holds] == [(Phase.FAILED, ", ".join(services))]


def interrupt():
    raise Interrupted(143)


def test_the_command_runs_between_a_confirmed_drain_and_a_confirmed_check():
    host, during = VirtualHost(WEB | API), []
    host.on_command = lambda: during.extend(host.tags)
    outcome = host.run(deploy, "web", hold_id=V2)
    assert host.events == ["claiming", "draining", "running", "command", "checking"]
    assert [request.question for request in host.requests] == [TURN, Question.SERVERS, DRAIN, DRAIN, USE]
    assert sorted(during) == ["hold.x:v2", "out.web", "svc.api"]
    assert host.tags == WEB | API | {"rel.web": "v2"}
    assert (outcome.exit_code, outcome.balancers, outcome.warnings, outcome.drained) == (0, ("lb",), (), ())
    assert host.lines[0] == "start: deploying v2 of web on web-1"
    assert host.lines[-1] == "done: v2 of web deployed and in rotation at lb"


def test_a_deploy_without_a_name_removes_the_name_of_what_it_replaces():
    host = VirtualHost(WEB | API | {"rel.web": "v1", "rel.api": "v1"})
    host.run(deploy, "web")
    assert releases_in(host.tags) == {"api": "v1"}


def test_a_role_is_deployed_under_the_name_of_its_backend():
    host = VirtualHost(ROLE)
    host.reports[Question.SERVERS] = Report(Verdict.YES, backends=("web",))
    assert host.run(deploy, "web").message == "the server deployed and in rotation at lb"
    with pytest.raises(ConfigError, match="no service 'wbe': it has web"):
        host.run(deploy, "wbe")


@pytest.mark.parametrize(
    ("tags", "services", "message"),
    [
        (WEB, ["wbe"], "no service 'wbe': it has web"),
        (WEB, ["web=81"], "no instance 81: it has 80"),
        (WEB, ["web=eighty"], "write NAME"),
        (WEB, ["@role"], "write NAME"),
        ({"role": "lb"}, [], "advertises no service"),
        (WEB | {"padding": "x" * 440}, [], "no room for the release v2"),
    ],
)
def test_a_mistake_is_reported_before_anything_changes(tags, services, message):
    host = VirtualHost(tags)
    with pytest.raises(ConfigError, match=message):
        host.run(deploy, *services, hold_id=V2)
    assert (host.tags, host.events) == (tags, [])


# --- before the command


@pytest.mark.parametrize(
    ("question", "report", "result", "words"),
    [
        (TURN, QUEUED, Result.NOT_STARTED, "still ahead after 20 s"),
        (TURN, None, Result.NOT_STARTED, "was not confirmed (lb: no response)"),
        (TURN, Report(Verdict.CANCELLED, "v2 is stopped"), Result.CANCELLED, "because v2 is stopped"),
        (DRAIN, Report(Verdict.CANCELLED, "v2 is stopped"), Result.CANCELLED, "because v2 is stopped"),
        (DRAIN, None, Result.NOT_STARTED, "still in use after 60 s (lb: no response)"),
        (DRAIN, Report(Verdict.PENDING, "frozen"), Result.NOT_STARTED, "(lb: frozen)"),
        (DRAIN, Report(Verdict.NEEDED), Result.NOT_STARTED, "no other server of the backend is healthy"),
        (DRAIN, Report(Verdict.NOT_MINE), Result.NOT_STARTED, "no load balancer has a server for web"),
    ],
)
def test_the_command_does_not_run_unless_every_load_balancer_agrees(host, question, report, result, words):
    host.add_balancer("lb-2")
    agreeing = Report(Verdict.NOT_MINE) if report and report.verdict is Verdict.NOT_MINE else YES
    host.reports[question] = lambda name: report if name == "lb" else agreeing
    outcome = host.run(turn_timeout=20)
    assert_untouched(host, outcome, result)
    assert words in outcome.message


@pytest.mark.parametrize("verdict", [Verdict.PENDING, Verdict.NEEDED, Verdict.CANCELLED])
def test_the_command_waits_until_the_server_may_not_even_be_a_last_server(host, verdict):
    host.reports[DRAIN] = lambda _: Report(verdict) if "running" in host.events else YES
    assert_untouched(
        host, host.run(), Result.CANCELLED if verdict is Verdict.CANCELLED else Result.NOT_STARTED
    )


@pytest.mark.parametrize(
    ("report", "warning"),
    [
        (Report(Verdict.BUSY, requests=1, noun="connection"), "lb: 1 connection still open after 60 s"),
        (Report(Verdict.BUSY, requests=2, noun="request or WebSocket"), "lb: 2 requests or WebSockets still"),
        (Report(Verdict.ONLY), "lb: a backend has no other server"),
    ],
)
def test_long_requests_and_an_only_server_are_warnings(host, report, warning):
    host.reports[DRAIN], during = report, []
    host.on_command = lambda: during.extend(host.holds)
    outcome = host.run()
    assert (outcome.exit_code, outcome.warnings[0][: len(warning)]) == (0, warning)
    assert during[0].forbids_traffic is (report.verdict is Verdict.BUSY)
    assert (host.time > 60) is (report.verdict is Verdict.BUSY)


def test_an_only_server_warns_about_every_load_balancer_that_may_use_it(host):
    reports = {"lb": Report(Verdict.ONLY), "drained": YES, "unrelated": Report(Verdict.NOT_MINE)}
    for name in reports:
        host.add_balancer(name)
    host.reports[DRAIN] = reports.get
    assert [warning.partition(":")[0] for warning in host.run().warnings] == ["lb", "drained"]


@pytest.mark.parametrize(("reason", "shown"), [("", "2 requests in flight"), ("pages load", "pages load")])
def test_drain_shows_why_a_server_is_busy(host, reason, shown):
    host.reports[DRAIN] = Report(Verdict.BUSY, reason, requests=2)
    host.run(drain_timeout=1)
    assert f"drain: lb: waiting: {shown}" in host.lines


@pytest.mark.parametrize(("busy_until", "warnings"), [(5, 0), (600, 1)])
def test_the_command_waits_for_requests_that_arrived_after_the_drain(host, busy_until, warnings):
    def report(_):
        is_busy = "running" in host.events and host.time < busy_until
        return Report(Verdict.BUSY, requests=1) if is_busy else YES

    host.reports[DRAIN], started_at = report, []
    host.on_command = lambda: started_at.append(host.time)
    outcome = host.run()
    assert (outcome.exit_code, len(outcome.warnings)) == (0, warnings)
    assert started_at[0] >= min(busy_until, 60)


def test_a_waiting_deploy_claims_again_as_soon_as_the_deploy_ahead_has_ended(host):
    host.add_host("web-2", hold("running"))
    host.reports[TURN] = lambda _: QUEUED if host.time < 1 else replace(YES, warning="web-3 is out")
    host.at(1, lambda: host.add_host("web-2"))
    outcome = host.run()
    assert host.events[:4] == ["claiming", "waiting", "claiming", "draining"]
    assert (outcome.phases["turn"] < ASK_INTERVAL, outcome.warnings) == (True, ("lb: web-3 is out",))


def test_the_load_balancers_hear_of_force_and_of_the_failures_before_the_deploy(host):
    host.add_host("web-2", hold("failed", "old"), hold("running", "new"))
    host.add_host("web-3", hold("running", "lost"), status="failed")
    host.set_hold(hold("failed", "own"))
    host.run(force=True)
    assert (host.requests[0].known_failures, host.requests[0].force) == (("own", "old", "lost"), True)
    host.add_host("web-2", *(hold("failed", f"{number}") for number in range(MAX_KNOWN_FAILURES)))
    host.requests.clear()
    host.run()
    assert (host.requests[0].known_failures, host.requests[0].force) == (None, False)


@pytest.mark.parametrize("question", [TURN, DRAIN])
@pytest.mark.parametrize("cause", ["closed output", "undrain --force", "signal"])
def test_a_deploy_that_has_not_started_can_be_ended(host, question, cause):
    host.reports[question] = lambda _: Report(Verdict.PENDING) if host.time < 1 else YES
    actions = {"undrain --force": lambda: host.end_hold("x"), "signal": interrupt}
    host.at(1, actions.get(cause), has_output=False)
    assert_untouched(host, host.run(), Result.INTERRUPTED if cause == "signal" else Result.CANCELLED)


def test_a_command_that_has_started_outlasts_a_closed_output(host):
    host.at(0.5, has_output=False)
    assert host.run().exit_code == 0


def test_a_command_that_cannot_be_started_changes_nothing(host):
    host.start_error, host.broken = "cannot run x", {80}
    host.add_host("web-2", hold("waiting"))
    outcome = host.run()
    assert_untouched(host, outcome, Result.COMMAND_FAILED)
    assert (outcome.exit_code, host.events[-1]) == (127, "failed")


# --- several deploys on one host


def test_the_deploys_of_one_service_run_one_at_a_time_and_a_failure_does_not_cancel_the_next(host):
    earlier = hold("running", "a:v2", since=int(EPOCH + 3600) * 1000)  # the clock has been set back since
    host.set_hold(earlier)
    host.at(30, lambda: host.set_hold(earlier.failed("it crashed")))
    outcome = host.run(hold_id="x:v1")
    assert (outcome.exit_code, outcome.phases["turn"] >= 30) == (0, True)
    assert host.tags == WEB | {"rel.web": "v1"}


def test_a_deploy_of_another_service_does_not_wait():
    host = VirtualHost(WEB | API)
    host.set_hold(hold("running", targets=("api",)))
    assert host.run(deploy, "web").exit_code == 0


def test_a_deploy_that_waits_on_its_own_host_hears_of_a_cancellation(host):
    host.set_hold(hold("running"))
    host.reports[TURN] = Report(Verdict.CANCELLED)
    assert host.run().result is Result.CANCELLED


@pytest.mark.parametrize(("reason", "result"), [("", Result.CANCELLED), ("exited with 1", Result.OK)])
def test_a_deploy_follows_a_failed_deploy_of_its_host_but_not_a_killed_one(host, reason, result):
    host.set_hold(hold("running"))
    host.at(5, lambda: host.set_hold(hold("running").failed(reason)))
    assert host.run().result is result


def test_a_deploy_waits_until_a_simultaneous_deploy_has_withdrawn_its_claim(host):
    later = hold("claiming", since=int(EPOCH + 1) * 1000)
    host.reports[TURN] = lambda _: QUEUED if host.time < 1 else YES
    host.at(0.5, lambda: host.set_hold(later))
    host.at(20, lambda: host.set_hold(later.in_phase(Phase.WAITING)))
    assert host.run().phases["turn"] >= 20


def test_a_deploy_stays_behind_an_earlier_one_that_lets_other_hosts_go_first(host):
    host.set_hold(hold("draining"))
    host.at(2, lambda: host.set_hold(hold("waiting", since=int(EPOCH + 2) * 1000)))
    host.at(20, lambda: host.end_hold("other"))
    assert host.run().phases["turn"] >= 20


@pytest.mark.parametrize(
    ("own", "later", "targets", "is_replaced"),
    [
        (V2, "y:v3", ("web", "api"), True),
        ("x", "y:v3", ("web", "api"), True),
        (V2, "y:v2", ("web", "api"), False),
        (V2, "y", ("web", "api"), False),
        (V2, "y:v3", ("web",), False),
    ],
)
def test_a_later_deploy_of_another_release_replaces_a_waiting_deploy(own, later, targets, is_replaced):
    host = VirtualHost(WEB | API)
    host.reports[TURN] = lambda _: QUEUED if host.time < 5 else YES
    host.at(1, lambda: host.set_hold(hold("waiting", later, targets, since=int(EPOCH + 1) * 1000)))
    assert host.run(hold_id=own).result is (Result.CANCELLED if is_replaced else Result.OK)


def test_a_later_deploy_replaces_nothing_while_it_may_still_be_rejected(host):
    host.reports[TURN] = lambda _: QUEUED if host.time < 5 else YES
    host.at(1, lambda: host.set_hold(hold("claiming", V2, since=int(EPOCH + 1) * 1000)))
    host.at(3, lambda: host.end_hold(V2))
    assert host.run(hold_id="y:v1").result is Result.OK
    host.set_hold(hold("waiting", "y:v1"))
    host.events, ends = [], host.time + 2.5
    host.reports[TURN] = lambda _: Report(Verdict.PENDING if host.time < ends else Verdict.CANCELLED)
    assert (host.run(hold_id=V2).result, host.events) == (Result.CANCELLED, ["claiming"])


def test_a_host_that_cannot_be_spared_lets_waiting_hosts_go_first(host):
    host.reports[DRAIN] = lambda _: Report(Verdict.NEEDED, waiting=1) if host.time < 5 else YES
    during = []
    host.on_command = lambda: during.extend(host.holds)
    assert host.run().exit_code == 0
    assert host.events[:5] == ["claiming", "draining", "waiting", "claiming", "draining"]
    assert during[0].since > EPOCH * 1000


# --- after the command


def test_a_release_that_does_not_start_stays_drained_with_its_name_and_the_reason(host):
    host.broken = {80}
    outcome = host.run(hold_id=V2)
    assert_failed(host, outcome, Result.UNHEALTHY, "web")
    assert "checking" not in host.events
    assert (host.tags["rel.web"], host.holds[0].reason) == ("v2", "web: refused after 120 s")
    assert outcome.message.endswith("works after all, run 'gossip undrain --service web'.")


@pytest.mark.parametrize("in_soak", [False, True])
@pytest.mark.parametrize("is_ejected", [False, True])
def test_a_failed_health_check_leaves_a_fallback_but_failed_requests_do_not(host, in_soak, is_ejected):
    reports = iter([YES] if in_soak else [])
    host.reports[USE] = lambda _: next(reports, replace(UNHEALTHY, fails_requests=is_ejected))
    assert_failed(host, host.run(soak=5), Result.UNHEALTHY, "web")
    assert host.holds[0].is_fallback is not is_ejected


@pytest.mark.parametrize(
    ("replaces", "earlier", "is_fallback"),
    [
        (set(), None, True),
        (set(), hold("running").failed("503", is_fallback=True), True),
        (set(), hold("failed"), False),
        ({80}, None, False),
    ],
)
def test_a_failed_command_leaves_a_fallback_only_if_it_has_changed_nothing(
    host, replaces, earlier, is_fallback
):
    if earlier:
        host.set_hold(earlier)
    host.exit_code, host.replaces, host.broken = 1, replaces, {80}
    assert_failed(host, host.run(), Result.COMMAND_FAILED, "web")
    assert host.holds[0].is_fallback is is_fallback


def test_the_reason_for_a_failure_gives_way_to_the_rollback():
    host = VirtualHost(WEB | {"padding": "x" * 390})
    host.set_hold(hold("failed").failed("x" * 40))
    assert host.run(hold_id=V2).warnings == ()


def test_every_check_is_sent_with_the_headers_of_the_load_balancers_check(host):
    host.reports[Question.SERVERS] = replace(YES, check_headers=(("Host", "shop"),))
    host.broken, host.probe_warning = {"/b"}, "a redirect"
    outcome = host.run(check=("/a", "/b"))
    assert host.probes[:3] == [(("10.0.0.1", 80), path, {"Host": "shop"}) for path in ("/", "/a", "/b")]
    assert (outcome.result, outcome.warnings) == (Result.UNHEALTHY, ("a redirect",))


@pytest.mark.parametrize(("in_tcp_mode", "path_for_api"), [(["api"], ""), (["web", "api"], "/health")])
def test_a_service_in_tcp_mode_gets_no_http_check_that_can_be_meant_for_another(in_tcp_mode, path_for_api):
    host = VirtualHost(WEB | API)
    host.reports |= dict.fromkeys(in_tcp_mode, replace(YES, is_tcp=True))
    assert host.run(check=("/health",)).result is Result.OK
    requests = {(port, path) for (_, port), path, _ in host.probes}
    assert requests - {(80, "/")} == {(80, "/health"), (81, path_for_api)}


@pytest.mark.parametrize(("tags", "name"), [({"rel.web": "v1"}, "v1"), ({}, "the previous release")])
def test_a_failed_deploy_advises_the_rollback_by_name(tags, name):
    host = VirtualHost(WEB | tags)
    host.exit_code = 1
    assert f"Next, roll back by deploying {name} again" in host.run(hold_id=V2).message


def test_a_failed_command_returns_only_untouched_services_that_are_ready():
    host = VirtualHost(WEB | API | {"svc.db": "82", "rel.api": "v1"})
    host.exit_code, host.replaces, host.broken = 7, {80}, {82}
    outcome = host.run(hold_id=V2)
    assert_failed(host, outcome, Result.COMMAND_FAILED, "db", "web")
    assert (outcome.exit_code, releases_in(host.tags)) == (7, {"api": "v1", "db": "v2", "web": "v2"})


def test_a_failed_command_does_not_return_what_an_earlier_deploy_has_broken(host):
    host.set_hold(hold("failed"))
    host.exit_code, host.replaces = 1, set()
    assert_failed(host, host.run(), Result.COMMAND_FAILED, "web")


@pytest.mark.parametrize(("other", "is_shown"), [("y:v2", True), ("y:v1", False)])
def test_a_harmless_failure_is_shown_to_the_waiting_deploys_of_the_same_release(host, other, is_shown):
    host.add_host("web-2", hold("waiting", other))
    host.exit_code, host.replaces = 1, set()
    outcome = host.run(hold_id=V2)
    assert (host.tags, outcome.drained, outcome.changed) == (WEB, (), True)
    assert ("failed" in host.events, host.time > CANCEL_TIME) == (is_shown, is_shown)


@pytest.mark.parametrize(
    ("replaces", "leftover_time", "waited"), [((), 5, 5), ((), 99, LEFTOVER_TIME), ((80,), 99, 0)]
)
def test_leftover_processes_are_waited_for_unless_they_are_the_service(host, replaces, leftover_time, waited):
    host.replaces, host.leftover_time = replaces, leftover_time
    assert host.run().phases["run"] == pytest.approx(host.command_time + waited, abs=0.6)


@pytest.mark.parametrize("step", ["leftovers", "check"])
def test_an_interrupted_deploy_leaves_the_service_drained(host, step):
    host.replaces, host.leftover_time = (), 9 if step == "leftovers" else 0
    host.reports[USE] = Report(Verdict.PENDING)
    host.at(3, interrupt)
    assert_failed(host, host.run(), Result.INTERRUPTED, "web")


def test_only_the_service_that_fails_its_health_check_stays_drained():
    host = VirtualHost(WEB | API)
    host.reports[USE] = lambda _: UNHEALTHY if Target("web") in host.requests[-1].targets else YES
    assert_failed(host, host.run(hold_id=V2), Result.UNHEALTHY, "web")
    assert releases_in(host.tags) == {"api": "v2", "web": "v2"}


def test_an_unhealthy_only_server_keeps_serving(host):
    host.reports |= {DRAIN: Report(Verdict.ONLY), USE: UNHEALTHY}
    assert "drained except where it is a backend's only server" in host.run().message


@pytest.mark.parametrize(
    ("report", "result", "words"),
    [
        (None, Result.UNCONFIRMED, "not in full use after 120 s"),
        (Report(Verdict.NOT_MINE), Result.UNCONFIRMED, "no load balancer uses it"),
        (Report(Verdict.WITHHELD, "weight 0"), Result.OK, "not in rotation everywhere (lb: weight 0)"),
        (Report(Verdict.YES), Result.OK, "only an open port was seen"),
    ],
)
def test_a_service_that_is_ready_is_not_kept_drained_but_the_outcome_says_what_is_unknown(
    host, report, result, words
):
    host.reports[USE] = report
    outcome = host.run(check_ignore=("/",))
    assert (outcome.result, host.tags) == (result, WEB)
    assert words in " ".join(host.lines)


def test_a_service_that_the_command_has_removed_is_not_ready(host):
    host.on_command = lambda: host.tags.pop("out.web")
    assert "does not advertise this service" in host.run().message


def test_a_drain_from_before_the_deploy_outlasts_it(host):
    host.set_hold(hold("running", kind=Kind.DRAIN))
    outcome = host.run()
    assert (outcome.exit_code, outcome.drained, "out.web" in host.tags) == (0, ("web",), True)


@pytest.mark.parametrize(("ends_at", "result"), [(20, Result.OK), (999, Result.UNCONFIRMED)])
def test_a_drain_that_the_command_has_started_is_waited_for(host, ends_at, result):
    host.on_command = lambda: host.set_hold(hold("running", kind=Kind.DRAIN, since=int(EPOCH + 1) * 1000))
    host.at(ends_at, lambda: host.end_hold("other"))
    outcome = host.run()
    assert (outcome.result, bool(outcome.drained)) == (result, result is not Result.OK)


# --- the soak


def soak(host, rate, error_share=0.0):
    """Deploy with a soak of 10 s, on a host that gets `rate` requests per second, as its peers do."""

    def report(_):
        count = int(rate * host.time)
        return replace(YES, counters={"web": Counters(count, int(count * error_share), count, 0)})

    host.reports[USE] = report
    return host.run(soak=10)


@pytest.mark.parametrize(
    ("rate", "seconds", "warning"),
    [(50, 10, ""), (0.5, 40, ""), (0.1, 10 + MAX_EXTENSION, "too few responses"), (0, 10, "shown nothing")],
)
def test_a_soak_waits_for_enough_responses_within_a_bound_and_then_warns(host, rate, seconds, warning):
    outcome = soak(host, rate)
    assert (outcome.exit_code, outcome.phases["soak"]) == (0, pytest.approx(seconds, abs=1.5))
    assert [warning in each for each in outcome.warnings] == [True] * bool(warning)


@pytest.mark.parametrize(("rate", "error_share"), [(50, 1), (50, 0.1), (0.7, 0.25), (0.2, 1), (0.04, 1)])
def test_a_soak_rejects_errors_at_any_rate_of_requests(rate, error_share):
    host = VirtualHost()
    host.time = 20.0
    assert_failed(host, soak(host, rate, error_share), Result.UNHEALTHY, "web")


def test_a_soak_rejects_a_release_that_dies(host):
    host.reports[USE] = lambda _: UNHEALTHY if host.time > 4 else YES
    assert_failed(host, host.run(soak=10), Result.UNHEALTHY, "web")


@pytest.mark.parametrize(
    ("last", "result", "seconds"),
    [(UNHEALTHY, Result.UNHEALTHY, 15), (YES, Result.OK, 15), (None, Result.OK, 10 + MAX_EXTENSION)],
)
def test_a_soak_does_not_end_while_the_health_check_is_undecided(host, last, result, seconds):
    def report(_):
        if host.time < 5:
            return YES
        return last if last and host.time > 15 else Report(Verdict.PENDING, "the last check has timed out")

    host.reports[USE] = report
    outcome = host.run(soak=10)
    assert (outcome.result, outcome.phases["soak"]) == (result, pytest.approx(seconds, abs=2))


# --- the agent and the load balancers


def test_a_deploy_needs_its_agent_at_the_start(host):
    host.is_agent_up = False
    with pytest.raises(AgentLostError):
        host.run()


@pytest.mark.parametrize("time", [0.01, 0.02, 0.5])
def test_the_hold_is_published_again_when_the_agent_has_restarted(host, time):
    host.at(time, is_agent_up=False)
    host.at(9, is_agent_up=True, connection=1, tags=dict(WEB))
    host.command_time, during = 20, []
    host.at(15, lambda: during.extend(each.phase for each in host.holds))
    assert (host.run().exit_code, during, host.tags) == (0, [Phase.RUNNING], WEB)


def test_a_deploy_that_loses_its_agent_does_not_claim_success(host):
    host.at(0.5, is_agent_up=False)
    outcome = host.run()
    assert (outcome.result, outcome.drained) == (Result.UNCONFIRMED, ("web",))


@pytest.mark.parametrize(("failing_until", "result"), [(1, Result.OK), (999, Result.NOT_STARTED)])
def test_a_change_of_tags_that_fails_is_repeated_for_a_while(host, failing_until, result):
    change_tags = host.change_tags

    async def change_later(*arguments, **options):
        if host.time < failing_until:
            raise AgentLostError("the agent is leaving")
        await change_tags(*arguments, **options)

    host.change_tags = change_later
    assert (host.run().result, host.time < 3 * RECONNECT_TIME) == (result, True)


@pytest.mark.parametrize(("is_recent", "waited"), [(True, ABSENT_AFTER), (False, 0)])
def test_an_absent_load_balancer_is_waited_for_only_if_it_may_be_restarting(host, is_recent, waited):
    host.add_balancer("lb-2", status="left")
    host.gone_lately = {"lb-2"} if is_recent else set()
    outcome = host.run()
    assert (outcome.exit_code, outcome.absent_balancers) == (0, ("lb-2",))
    assert outcome.phases["turn"] == pytest.approx(waited, abs=0.5)
    assert "going on without load balancer lb-2 (left)" in outcome.warnings[0]


def test_a_load_balancer_that_has_confirmed_the_drain_may_fail_while_another_one_is_awaited(host):
    host.add_balancer("lb-2")
    host.reports[DRAIN] = lambda name: YES if name == "lb-2" or host.time > 20 else Report(Verdict.BUSY)
    host.reports[TURN] = replace(YES, gone_balancers=("lb-2",))
    host.at(1, lambda: host.add_balancer("lb-2", status="failed"))
    assert host.run().exit_code == 0


def test_a_query_that_the_agent_loses_is_sent_again(host):
    def lose_the_first(_):
        if len(host.requests) == 1:
            raise AgentLostError("the agent has restarted")
        return YES

    host.reports[TURN] = lose_the_first
    assert host.run().exit_code == 0


def test_a_deploy_that_is_interrupted_before_it_has_a_hold_changes_nothing(host):
    host.log = lambda text: interrupt() if text.startswith("start") else None
    assert_untouched(host, host.run(), Result.INTERRUPTED)


def test_a_load_balancer_that_returns_or_is_leaving_is_asked(host):
    host.add_balancer("lb-2", status="left")
    host.add_balancer("lb-3", status="leaving")
    host.gone_lately = {"lb-2"}
    host.at(5, lambda: host.add_balancer("lb-2"))
    assert host.run().balancers == ("lb", "lb-2", "lb-3")


def test_a_load_balancer_that_fails_during_the_drain_is_given_up(host):
    host.add_balancer("lb-2")
    host.reports[DRAIN] = lambda name: YES if name == "lb" else Report(Verdict.PENDING)
    host.at(1, lambda: host.add_balancer("lb-2", status="failed"))
    assert host.run().absent_balancers == ("lb-2",)


def test_an_absent_load_balancer_stops_a_deploy_if_it_is_required_or_the_only_one(host):
    host.reports[TURN] = replace(YES, gone_balancers=("lb-2",))
    assert_untouched(host, host.run(require_all_balancers=True), Result.NOT_STARTED)
    host.add_balancer("lb", status="failed")
    assert_untouched(host, host.run(), Result.NOT_STARTED)


def test_without_a_load_balancer_that_responds_a_deploy_says_that_nothing_is_confirmed():
    host = VirtualHost(version=None)
    assert "knows no load balancer" in host.run().warnings[0]
    host.others["scripts"] = MemberView("scripts", "alive", {"role": "lb"})
    outcome = host.run()
    assert (outcome.warnings, outcome.message) == ((), "web deployed and in rotation (not confirmed)")
    assert min(outcome.phases["drain"], outcome.phases["check"]) >= protocol.SCRIPT_TIME


def holdless_requests(host):
    return [request for request in host.requests if isinstance(request, tuple)]


def test_without_room_for_a_hold_the_whole_service_is_drained():
    tags, requests = (
        {"svc.web": "80 82", "padding": "x" * 470},
        [(protocol.DRAIN, b"web"), (protocol.USE, b"web")],
    )
    host, during = VirtualHost(tags), []
    host.on_command = lambda: during.extend(host.tags)
    outcome = host.run(deploy, "web=80")
    assert (outcome.exit_code, host.tags, "out.web" in during) == (0, tags, True)
    assert holdless_requests(host) == requests
    assert "draining all instances" in outcome.warnings[-1]


@pytest.mark.parametrize(
    ("query", "response", "exit_code"),
    [
        (protocol.DRAIN, protocol.LAST, 0),
        (protocol.DRAIN, protocol.CUT + b" 3", 0),
        (protocol.DRAIN, protocol.NOT_MINE, 124),
        (protocol.DRAIN, protocol.SERVING + b": frozen", 124),
        (protocol.DRAIN, protocol.SERVING + b": " + protocol.ALONE, 124),
        (protocol.USE, protocol.HELD + b": drained", 0),
        (protocol.USE, protocol.UNUSED + b": DOWN", 124),
    ],
)
def test_the_responses_to_queries_without_a_hold_decide_the_deploy(query, response, exit_code):
    host = VirtualHost(ROLE | {"padding": "x" * 460})
    host.reports[query] = response
    outcome = host.run()
    assert (outcome.exit_code, outcome.changed) == (exit_code, query == protocol.USE or not exit_code)
    assert holdless_requests(host)[0] == (protocol.DRAIN, b"*")
