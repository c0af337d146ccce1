"""A report about a member's servers follows from the plan and from polls of the load balancer."""

import pytest
from msgspec.structs import replace

from gossip.drain.hold_query import HoldRequest, Question, Verdict, tags_digest
from gossip.drain.holds import Target
from gossip.drain.protocol import HELD, NOT_MINE, UNUSED, USED
from lb.drain.hold_inquiry import HoldInquiry, legacy_request, legacy_response
from lb.policy.health import Health
from lb.policy.plan import PlanConfig
from lb.policy.reconciler import Reconciler
from lb.policy.server_set import ServerSet, SettleConfig
from lb.policy.usage import ServerUsage, Traffic
from tests.unit.serf.harness import Rig

UP = ServerUsage(Traffic.ACTIVE, health=Health.UP, is_checked=True)
DOWN = ServerUsage(Traffic.DOWN, health=Health.DOWN, is_checked=True, status="DOWN, code 503")
USAGE = {("web", "a"): UP, ("api", "a"): UP, ("web", "b"): UP}
USE_WEB = HoldRequest(Question.USE, "id", (Target("web"),))


class Balancer:
    """The policy of a load balancer that knows the members a and b, with these tags."""

    def __init__(self, **tags):
        self.rig = Rig(members=("a", "b"))
        config = PlanConfig(backends=("web", "api"))
        self.decisions = Reconciler(ServerSet(SettleConfig()), config, lambda _: None)
        self._incarnation = 1
        for name, each in tags.items():
            self.retag(name, each)

    def retag(self, name, tags):
        self._incarnation += 1
        self.rig.retag(name, self._incarnation, **tags)
        self.decisions.begin(self.rig.node, self._incarnation * 10.0)
        self.decide()

    def decide(self):
        for delay in (0.0, 5.0):
            self.decisions.handle_timeout({("b", "web", ""): Health.UP}, self._incarnation * 10.0 + delay)

    def respond(self, name, payload, usage):
        """Return the response to the query of protocol version 2."""
        request = legacy_request(name, payload, self.decisions)
        return legacy_response(HoldInquiry(name, is_legacy=True).report(request, self.decisions, usage, 50.0))

    def verdicts(self, *polls, request=USE_WEB):
        """Return the verdict after each poll of web/a. A poll is a time and the server's usage."""
        inquiry = HoldInquiry("a")
        return [
            inquiry.report(request, self.decisions, USAGE | {("web", "a"): usage}, now).verdict
            for now, usage in polls
        ]


@pytest.fixture
def balancer():
    return Balancer(a={"svc.web": "1", "svc.api": "2"}, b={"svc.web": "1"})


@pytest.mark.parametrize("payload", [b"web", b"web api", b"*"])
def test_a_host_is_used_when_all_its_servers_are_up(balancer, payload):
    assert balancer.respond("a", payload, USAGE) == USED


@pytest.mark.parametrize(
    ("server", "reason"),
    [
        (None, b"the proxy does not have"),
        (replace(UP, address="10.9.9.9:2"), b"the proxy does not have"),
        (DOWN, b"health check: DOWN, code 503"),
        (replace(UP, traffic=Traffic.DRAINED), b"it is still drained"),
        (replace(UP, health=Health.UNKNOWN), b"no new health check has finished yet"),
    ],
)
def test_a_server_that_gets_no_requests_yet_is_reported_with_the_reason(balancer, server, reason):
    usage = {name: each for name, each in (USAGE | {("api", "a"): server}).items() if each}
    assert balancer.respond("a", b"*", usage).startswith(UNUSED + b": " + reason)
    assert balancer.respond("a", b"web", usage) == USED


def test_a_service_that_is_not_back_yet_is_unused(balancer):
    balancer.retag("a", {"out.web": "1", "svc.api": "2"})
    assert balancer.respond("a", b"web", USAGE) == UNUSED + b": its member is leaving"
    assert balancer.respond("a", b"api", USAGE) == USED


def test_an_operators_drain_outlasts_a_deploy(balancer):
    balancer.decisions.drained = {"a": 1}
    balancer.decide()
    assert balancer.respond("a", b"web", USAGE).startswith(HELD)


def test_a_member_without_a_server_is_told_why(balancer):
    assert balancer.respond("a", b"db", USAGE) == NOT_MINE
    assert balancer.respond("b", b"api", USAGE) == UNUSED + b": it is not in the configuration yet"
    assert balancer.respond("b", b"*", USAGE) == USED


def test_a_host_whose_servers_all_belong_to_other_balancers_is_not_waited_for():
    balancer = Balancer(a={"role": "shop", "port": "80"})
    assert balancer.respond("a", b"*", {}) == NOT_MINE
    for port in ("80", "a typo"):
        balancer.retag("a", {"role": "backend", "port": port})
        assert balancer.respond("a", b"*", {}).startswith(UNUSED)


@pytest.mark.parametrize("traffic", [Traffic.MAINTENANCE, Traffic.DRAINED])
def test_a_state_that_an_operator_has_set_in_haproxy_ends_the_wait(balancer, traffic):
    server = replace(UP, traffic=traffic)
    assert balancer.respond("a", b"web", USAGE | {("web", "a"): server}).startswith(UNUSED)
    manual = replace(server, is_manual=True)
    assert balancer.respond("a", b"web", USAGE | {("web", "a"): manual}).startswith(HELD + b": an operator")


@pytest.mark.parametrize("traffic", [Traffic.NO_WEIGHT, Traffic.STANDBY])
def test_a_healthy_server_that_gets_no_requests_ends_the_wait_with_the_reason(balancer, traffic):
    usage = USAGE | {("web", "a"): replace(UP, traffic=traffic)}
    assert balancer.respond("a", b"*", usage) == HELD + b": web/a is healthy: " + traffic.encode()
    assert balancer.respond("a", b"*", usage | {("api", "a"): DOWN}).startswith(UNUSED)


def test_an_earlier_up_counts_only_after_a_whole_check_interval(balancer):
    checking = replace(UP, is_checking=True)
    polls = (0.0, checking), (5.0, checking), (6.0, UP), (8.0, UP), (8.3, UP)
    assert balancer.verdicts(*polls) == [Verdict.PENDING] * 4 + [Verdict.YES]


def test_a_server_that_was_down_counts_as_soon_as_it_is_up(balancer):
    assert balancer.verdicts((0.0, DOWN), (0.1, UP)) == [Verdict.UNHEALTHY, Verdict.YES]


@pytest.mark.parametrize("server", [replace(UP, is_failing=True), replace(UP, slow_start=50)])
def test_a_server_is_not_confirmed_while_its_check_fails_or_its_slow_start_lasts(balancer, server):
    assert balancer.verdicts((0.0, server), (60.0, server))[-1] is Verdict.PENDING


def test_no_report_is_based_on_other_tags_than_the_member_has(balancer):
    for port, verdict in (("1", Verdict.YES), ("3", Verdict.PENDING)):
        request = replace(USE_WEB, tags=tags_digest({"svc.web": port, "svc.api": "2"}))
        assert balancer.verdicts((0.0, DOWN), (1.0, UP), request=request)[-1] is verdict
