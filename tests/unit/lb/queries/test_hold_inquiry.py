"""A report about a member's servers follows from the plan and from polls of the load balancer."""

import pytest
from msgspec.structs import replace

from gossip.drain.hold_query import Counters, Question, Verdict, tags_digest
from gossip.drain.holds import Kind, Phase
from gossip.drain.protocol import HELD, NOT_MINE, UNUSED, USE, USED
from lb.policy.health import Health
from lb.policy.rotation import Cause
from lb.policy.view import Check, CheckState, ServerName, Traffic
from lb.queries.open_queries import MAX_WAIT
from tests.unit.lb.queries.harness import DOWN, MAINTENANCE, UP, WEB, Balancer

BOTH = WEB | {"svc.api": "81"}
INSTANCES = {"svc.web": "80 82"}


def use(balancer, name, payload):
    """Return the response to the query of protocol version 2."""
    balancer.send(name, USE, payload)
    balancer.rig.now += MAX_WAIT
    [response] = balancer.poll()
    return response


def verdicts(balancer, *polls, **fields):
    """Return the verdict after each poll of web/a. A poll is the time since the previous one, and a view."""
    found = []
    for seconds, view in polls:
        balancer.wait(seconds)
        balancer.show("a", view)
        found.append(balancer.ask("a", Question.USE, **fields).verdict)
    return found


@pytest.fixture
def balancer():
    return Balancer(2, {"a": BOTH})


@pytest.mark.parametrize("payload", [b"web", b"web api", b"*"])
def test_a_host_is_used_when_all_its_servers_are_up(balancer, payload):
    assert use(balancer, "a", payload) == USED


@pytest.mark.parametrize(
    ("server", "reason"),
    [
        (replace(UP, address="10.9.9.9:2"), b"the proxy does not have"),
        (DOWN, b"health check: code 503"),
        (replace(UP, traffic=Traffic.DRAINED), b"it is still drained"),
        (replace(UP, health=Health.UNKNOWN), b"no new health check has finished yet"),
    ],
)
def test_a_server_that_gets_no_requests_yet_is_reported_with_the_reason(balancer, server, reason):
    balancer.show("a", server, "api")
    assert use(balancer, "a", b"*").startswith(UNUSED + b": " + reason)
    assert use(balancer, "a", b"web") == USED


@pytest.mark.parametrize(
    ("check", "verdict"),
    [
        (Check(CheckState.PENDING), Verdict.PENDING),
        (Check(CheckState.PASSED, is_changing=True), Verdict.PENDING),  # with "rise 2"
        (Check(CheckState.PASSED), Verdict.UNHEALTHY),  # marked down by a command or an agent check
        (Check(is_changing=True), Verdict.UNHEALTHY),  # it tracks another server, and has no check to await
    ],
)
def test_a_down_server_that_only_awaits_its_checks_is_not_unhealthy(balancer, check, verdict):
    assert verdicts(balancer, (0, replace(DOWN, check=check))) == [verdict]


def test_a_service_that_is_not_back_yet_is_unused(balancer):
    balancer.retag("a", {"out.web": "80", "svc.api": "81"})
    assert (
        use(balancer, "a", b"web")
        == UNUSED + b": 'gossip drain' has drained it; run 'gossip undrain' on its host"
    )
    assert use(balancer, "a", b"api") == USED


def test_an_operators_drain_outlasts_a_deploy(balancer):
    balancer.exclude(Cause.OPERATOR_DRAIN, "a")
    assert use(balancer, "a", b"web").startswith(HELD)


def test_a_member_without_a_server_is_told_why(balancer):
    assert use(balancer, "a", b"db") == NOT_MINE
    assert use(balancer, "b", b"api") == UNUSED + b": it is not in the configuration yet"
    del balancer.views[ServerName("web", "b")]
    assert use(balancer, "b", b"*").startswith(UNUSED + b": the proxy does not have")


def test_a_host_whose_servers_all_belong_to_other_balancers_is_not_waited_for():
    balancer = Balancer(0, {"a": {"role": "shop", "port": "80"}})
    assert use(balancer, "a", b"*") == NOT_MINE
    for port in ("a typo", "80"):
        balancer.retag("a", {"role": "backend", "port": port})
        assert use(balancer, "a", b"*").startswith(UNUSED)


@pytest.mark.parametrize("traffic", [Traffic.MAINTENANCE, Traffic.DRAINED])
def test_a_state_that_an_operator_has_set_in_haproxy_ends_the_wait(balancer, traffic):
    balancer.show("a", UP, traffic=traffic)
    assert use(balancer, "a", b"web").startswith(UNUSED)
    balancer.show("a", UP, traffic=traffic, is_manual=True)
    assert use(balancer, "a", b"web").startswith(HELD + b": an operator")


@pytest.mark.parametrize("traffic", [Traffic.NO_WEIGHT, Traffic.STANDBY])
def test_a_healthy_server_that_gets_no_requests_ends_the_wait_with_the_reason(balancer, traffic):
    balancer.show("a", UP, traffic=traffic)
    assert use(balancer, "a", b"*") == HELD + b": web/a is healthy: " + traffic.encode()
    balancer.show("a", DOWN, "api")
    assert use(balancer, "a", b"*").startswith(UNUSED)


def test_an_earlier_up_counts_only_after_a_whole_check_interval(balancer):
    checking = replace(UP, check=replace(UP.check, is_running=True))
    polls = (0, checking), (5, checking), (1, UP), (1, MAINTENANCE), (1, UP), (2, UP), (0.3, UP)
    assert verdicts(balancer, *polls) == [Verdict.PENDING] * 6 + [Verdict.YES]


def test_a_server_that_was_down_counts_as_soon_as_it_is_up(balancer):
    assert verdicts(balancer, (0, DOWN), (0.1, UP)) == [Verdict.UNHEALTHY, Verdict.YES]


@pytest.mark.parametrize(
    ("server", "verdict"),
    [
        (replace(UP, check=Check(CheckState.FAILED, is_changing=True)), Verdict.PENDING),
        (replace(UP, check=Check(CheckState.PASSED, is_changing=True)), Verdict.PENDING),
        (replace(UP, check=Check(CheckState.SLOW)), Verdict.UNHEALTHY),
        (replace(UP, slow_start=50), Verdict.PENDING),
        (replace(UP, check=Check(), health=Health.UNCHECKED), Verdict.YES),
    ],
)
def test_a_server_is_not_confirmed_while_its_check_fails_or_its_slow_start_lasts(balancer, server, verdict):
    assert verdicts(balancer, (0, server), (9, server))[-1] is verdict


def test_a_server_that_responds_to_no_request_is_unhealthy(balancer):
    balancer.exclude(Cause.UNRESPONSIVE, ("a", "web", ""))
    assert verdicts(balancer, (0, UP)) == [Verdict.UNHEALTHY]


def test_no_report_is_based_on_other_tags_than_the_member_has(balancer):
    for tags, verdict in ((BOTH, Verdict.YES), (WEB, Verdict.PENDING)):
        assert verdicts(balancer, (0, DOWN), (1, UP), tags=tags_digest(tags))[-1] is verdict


def test_the_report_says_whether_the_backend_is_in_tcp_mode(balancer):
    balancer.show("a", UP, "api", responses=None)
    assert balancer.ask("a", Question.SERVERS, targets=("api",)).is_tcp
    assert not balancer.ask("a", Question.SERVERS).is_tcp


def test_the_report_describes_the_health_check(balancer):
    headers = (("Host", "shop.example.com"), ("X-Forwarded-Proto", "https"))
    balancer.show("a", UP, "api", check_headers=headers, check=Check(CheckState.PASSED, http_status=301))
    assert balancer.ask("a", Question.SERVERS, targets=("api",)).check_headers == headers
    assert balancer.ask("a", Question.SERVERS).check_headers == ()
    plain, redirected = (balancer.ask("a", Question.USE, targets=(name,)) for name in ("web", "api"))
    assert (plain.has_http_check, plain.warning) == (True, "")
    assert (redirected.has_http_check, "redirect" in redirected.warning) == (False, True)


def test_the_counters_have_only_responses_since_the_question_and_of_peers_without_a_deploy():
    balancer = Balancer(3)
    balancer.hold("c", Phase.CHECKING)
    for name in "abc":
        balancer.serve(name, 1000, errors=500)
    assert balancer.ask("a", Question.USE).counters == {"web": Counters()}
    for name in "abc":
        balancer.serve(name, 10, errors=1)
    balancer.hold("c", None)
    assert balancer.ask("a", Question.USE).counters == {"web": Counters(10, 1, 10, 1)}
    balancer.serve("c", 5)
    del balancer.views[ServerName("web", "b")]
    balancer.decide()
    balancer.show("b", UP)
    assert balancer.ask("a", Question.USE).counters == {"web": Counters(10, 1, 15, 1)}


@pytest.mark.parametrize(
    ("holds", "is_peer"),
    [
        ([(Phase.WAITING, "web", Kind.DEPLOY)], True),
        ([(Phase.CLAIMING, "web", Kind.DEPLOY)], True),
        ([(Phase.RUNNING, "api", Kind.DEPLOY)], True),
        ([(Phase.FAILED, "web", Kind.DEPLOY)], False),
        ([(Phase.RUNNING, "web", Kind.DRAIN)], False),
        ([(Phase.CHECKING, "web", Kind.DEPLOY), (Phase.WAITING, "web", Kind.DEPLOY)], False),
    ],
)
def test_a_host_is_a_peer_in_a_soak_until_work_on_that_service_starts(holds, is_peer):
    balancer = Balancer(2, {"b": BOTH})
    for number, (phase, service, kind) in enumerate(holds):
        balancer.hold("b", phase, f"x{number}", (service,), kind)
    balancer.ask("a", Question.USE)
    balancer.serve("b", 10, errors=1)
    assert balancer.ask("a", Question.USE).counters == {
        "web": Counters(0, 0, 10, 1) if is_peer else Counters()
    }


@pytest.mark.parametrize("server", ["a", "a:82"])
def test_one_instance_that_is_down_makes_the_service_unhealthy_but_not_the_other_instance(server):
    balancer = Balancer(2, {"a": INSTANCES})
    balancer.show(server, DOWN)
    targets = ("web", "web=80", "web=82")
    is_unhealthy = [
        balancer.ask("a", Question.USE, targets=(t,)).verdict is Verdict.UNHEALTHY for t in targets
    ]
    assert is_unhealthy == [True, server == "a", server == "a:82"]


def test_the_counters_and_requests_of_all_instances_are_added_up():
    balancer = Balancer(0, dict.fromkeys("ab", INSTANCES))
    balancer.ask("a", Question.USE)
    for server in ("a", "a:82", "b", "b:82"):
        balancer.show(server, UP, requests=2, responses=10, errors=1)
    report = balancer.ask("a", Question.USE)
    assert (report.requests, report.counters) == (4, {"web": Counters(20, 2, 20, 2)})
