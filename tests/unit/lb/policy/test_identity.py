"""When the judge drains a server whose address another application may have taken over, and for how long."""

import pytest
from msgspec.structs import replace

from gossip.wire.messages import Ack, Dead
from lb.policy.plan import Registration
from lb.policy.rules import STALE_CHECK_TIME
from lb.policy.traffic.hung import POLL_INTERVAL
from lb.policy.traffic.identity import PROBE_TIME
from lb.policy.traffic.inputs import ACK_TIME, Affinity, BackendRules, Membership, ProbeResults
from lb.policy.traffic.judge import Judge
from lb.policy.view import Check, CheckState, ServerName
from tests.unit.lb.queries.harness import DOWN, DRAINED, MAINTENANCE, UP, WEB, Balancer

A = ServerName("web", "a")
WAIT = 10.0
LONG_DOWN = replace(DOWN, unchanged_for=PROBE_TIME)
CHECKING = replace(UP, check=Check(CheckState.PASSED, is_running=True))


class Site(Balancer):
    """The only host a of a backend that waits. Its agent responds to no probe unless the test calls `ack`."""

    def __init__(self, waits=("web",), affinity=Affinity.NONE):
        super().__init__(1, waits=dict.fromkeys(waits, WAIT))
        self.judge = Judge(self.error_rates)
        self.rules = BackendRules(affinity=affinity)
        self.probed = []
        self.is_unverified(UP)

    @property
    def needs_fast_polls(self):
        return self.judge.needs_fast_polls(Membership.of(self.rig.node))

    def is_unverified(self, view, after=POLL_INTERVAL):
        """Show `view` to the judge so many seconds after the previous poll."""
        self.rig.now += after
        self.decisions.begin(self.rig.node, self.now)
        membership, rules = Membership.of(self.rig.node), {"web": self.rules}
        probes = self.judge.observe({A: view}, self.decisions.snapshot, rules, membership, self.now)
        self.probed = [name for name in probes.members if self.rig.node.check_member(name, self.now)]
        return A in self.judge.decide(ProbeResults(set(self.probed))).unverified

    def ack(self):
        [seq] = self.rig.node.swim.detector.checks
        self.rig.hear(Ack(seq))


def crashed(**settings):
    site = Site(**settings)
    site.fail("a")
    site.is_unverified(LONG_DOWN)
    return site


def test_a_down_server_is_unverified_one_poll_after_its_agent_has_missed_a_probe():
    site = Site()
    assert not site.is_unverified(DOWN)
    assert site.probed == ["a"]
    assert site.needs_fast_polls
    assert not site.is_unverified(DOWN, after=ACK_TIME / 2)
    assert site.is_unverified(DOWN)


def test_a_server_that_is_up_again_before_the_probe_is_overdue_is_unverified_too():
    site = Site()
    site.is_unverified(DOWN)
    assert site.is_unverified(UP)


def test_a_down_server_whose_agent_responds_is_left_to_its_health_check():
    site = Site()
    site.is_unverified(DOWN)
    site.ack()
    assert not site.is_unverified(DOWN)
    assert not site.is_unverified(LONG_DOWN)
    assert not site.needs_fast_polls


def test_an_agent_is_probed_at_each_poll_while_its_server_is_newly_down_unless_it_is_suspect():
    site = Site()
    site.is_unverified(DOWN)
    site.is_unverified(DOWN)
    assert site.probed == ["a"]
    site.rig.suspect("a", 2)
    assert site.is_unverified(DOWN)
    assert site.probed == []


def test_a_late_ack_ends_the_drain():
    site = Site()
    site.is_unverified(DOWN)
    assert site.is_unverified(DOWN)
    site.ack()
    assert not site.is_unverified(DRAINED)


def test_a_restarted_agent_need_not_respond_to_a_probe_from_before_its_start():
    site = Site()
    site.is_unverified(DOWN)
    assert site.is_unverified(DOWN)
    site.retag("a", WEB)
    assert not site.is_unverified(DRAINED)


def test_a_backend_that_does_not_wait_has_no_unverified_server():
    assert not crashed(waits=("api",)).is_unverified(DOWN)


def test_an_agent_that_has_left_verifies_nothing():
    site = Site()
    site.rig.hear(Dead(2, "a", "a"))
    assert site.is_unverified(LONG_DOWN)


@pytest.mark.parametrize("view", [UP, MAINTENANCE, replace(DOWN, check=Check(CheckState.PENDING))])
def test_a_server_that_has_not_failed_is_not_unverified(view):
    site = Site()
    site.fail("a")
    assert not site.is_unverified(view)


@pytest.mark.parametrize(
    ("tags", "address", "is_verified"),
    [
        pytest.param(WEB, "", True, id="same server"),
        pytest.param({"svc.web": "81"}, "", False, id="another port"),
        pytest.param({"svc.api": "80"}, "", False, id="another service"),
        pytest.param(WEB, "10.9.9.9:80", False, id="not moved yet"),
    ],
)
def test_a_returning_agent_verifies_only_the_address_that_it_advertises(tags, address, is_verified):
    site = crashed()
    site.rig.retag("a", 3, **tags)
    assert site.is_unverified(replace(DRAINED, address=address)) is not is_verified


def test_without_its_agent_a_server_returns_after_passing_its_check_for_the_whole_wait():
    site = crashed()
    assert site.is_unverified(LONG_DOWN, after=10 * WAIT)
    assert site.is_unverified(DRAINED)
    assert site.is_unverified(DOWN, after=WAIT - 1)
    assert site.is_unverified(DRAINED)
    assert site.is_unverified(DRAINED, after=WAIT - 1)
    assert not site.is_unverified(DRAINED, after=1.1)
    assert not site.is_unverified(DOWN)


def test_a_server_without_its_agent_restarts_undelayed_until_that_agent_has_returned():
    site = Site()
    site.fail("a")
    site.is_unverified(UP, after=STALE_CHECK_TIME + 0.1)
    assert [site.is_unverified(view) for view in (DOWN, UP, UP, CHECKING, DOWN, DOWN)] == [False] * 6
    site.retag("a", WEB)
    site.is_unverified(UP)
    site.fail("a")
    assert site.is_unverified(DOWN)


@pytest.mark.parametrize(
    ("view", "after"),
    [
        pytest.param(UP, STALE_CHECK_TIME - 0.1, id="older than the failure"),
        pytest.param(CHECKING, WAIT, id="next one hangs"),
        pytest.param(replace(UP, check=Check(CheckState.UNREACHABLE)), WAIT, id="failing"),
        pytest.param(MAINTENANCE, WAIT, id="not checked"),
    ],
)
def test_a_stale_check_does_not_show_that_a_server_has_outlived_its_agent(view, after):
    site = Site()
    site.fail("a")
    site.is_unverified(view, after)
    assert site.is_unverified(DOWN)


def test_polls_are_fast_only_while_the_drain_may_end():
    site = Site()
    site.rig.suspect("a", 2)
    site.is_unverified(LONG_DOWN)
    assert site.needs_fast_polls
    site.fail("a")
    assert not site.needs_fast_polls
    site.retag("a", WEB)
    assert site.needs_fast_polls
    site.fail("a")
    site.is_unverified(DRAINED)
    assert site.needs_fast_polls


def test_a_restored_server_of_an_unknown_member_is_unverified_once_it_is_down():
    site = Balancer(0, waits={"web": WAIT})
    site.decisions.start_from([Registration("web", "a", "10.0.0.1", 80, 1)], site.now)
    judge, membership = Judge(site.error_rates), Membership.of(site.rig.node)
    for view, unverified in (UP, []), (LONG_DOWN, [A]):
        views = {A: view, ServerName("web", "static"): DOWN}
        judge.observe(views, site.decisions.snapshot, {"web": BackendRules()}, membership, site.now)
        assert list(judge.decide(ProbeResults()).unverified) == unverified
    assert not judge.needs_fast_polls(membership)


@pytest.mark.parametrize("affinity", Affinity)
def test_with_sessions_an_unreachable_server_is_unverified_before_it_is_down(affinity):
    site = Site(affinity=affinity)
    site.fail("a")
    assert not site.is_unverified(replace(UP, check=Check(CheckState.SLOW)))
    unreachable = replace(UP, check=Check(CheckState.UNREACHABLE))
    assert site.is_unverified(unreachable) is (affinity is Affinity.SESSION)
