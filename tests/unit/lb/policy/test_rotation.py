"""The snapshot lists every cause that keeps a server out, and one table explains each cause."""

import pytest

from gossip.drain.holds import Hold, Kind, Phase, Target, with_holds
from gossip.serf.effects import (
    MemberFailed,
    MemberJoined,
    MemberLeaving,
    MemberLeft,
    MemberReaped,
    MemberUpdated,
)
from gossip.serf.members import MemberStatus
from lb.policy.explain import EXPLANATIONS, phrases, statements
from lb.policy.health import Health
from lb.policy.plan import PlanConfig
from lb.policy.reconciler import Reconciler
from lb.policy.rotation import Cause, Exclusion, hold_exclusion
from lb.policy.server_set import ServerSet, SettleConfig
from tests.unit.lb.policy.reconciler_harness import BACKEND, member, node, reconciler

A, B = ("a", "web", ""), ("b", "web", "")
WEB = {"svc.web": "80"}
DRAIN = Hold("d", Kind.DRAIN, Phase.RUNNING, 5, (Target("web"),))
DEPLOY = Hold("x", Kind.DEPLOY, Phase.RUNNING, 6, (Target("web"),))
EVENTS = {
    MemberStatus.ALIVE: MemberUpdated,
    MemberStatus.LEAVING: MemberLeaving,
    MemberStatus.LEFT: MemberLeft,
    MemberStatus.FAILED: MemberFailed,
}


def policy_with(tags, status=MemberStatus.ALIVE, reported=()):
    """Return a policy with the servers a and b, after a has changed to `tags` and `status`."""
    policy = reconciler()
    policy.begin(node(), 0.0)
    policy.observe([MemberJoined(member("a", **WEB)), MemberJoined(member("b", **{"svc.web": "81"}))], 1.0)
    policy.handle_timeout({}, 1.0)
    changed = member("a", **tags)
    policy.observe([MemberUpdated(changed)], 10.0)
    changed.become(status, 10.0)
    policy.observe([EVENTS[status](changed)], 10.0)
    for cause, subject in reported:
        policy.exclude(cause, [(subject, 7)])
    policy.handle_timeout({A: Health.UP, B: Health.UP}, 10.0)
    return policy


def causes(policy):
    return [each.cause for each in policy.snapshot.exclusions(A)]


def test_every_cause_has_an_explanation_and_the_most_urgent_comes_first():
    assert list(EXPLANATIONS) == list(Cause)
    urgencies = [cause.urgency for cause in Cause]
    assert urgencies == sorted(urgencies, reverse=True)


@pytest.mark.parametrize(
    ("tags", "status", "expected"),
    [
        (WEB, MemberStatus.ALIVE, []),
        (WEB, MemberStatus.FAILED, []),
        (WEB, MemberStatus.LEAVING, [Cause.LEAVING]),
        (WEB, MemberStatus.LEFT, [Cause.GONE]),
        ({"dc": "1"}, MemberStatus.ALIVE, [Cause.GONE]),
        ({"out.web": "80"}, MemberStatus.ALIVE, [Cause.HOST_DRAIN]),
        (with_holds(WEB, [DRAIN]), MemberStatus.ALIVE, [Cause.HOST_DRAIN]),
        (with_holds(WEB, [DRAIN]), MemberStatus.LEAVING, [Cause.LEAVING, Cause.HOST_DRAIN]),
        (with_holds(WEB, [DRAIN]), MemberStatus.FAILED, [Cause.AGENT_FAILED, Cause.HOST_DRAIN]),
        (with_holds(WEB, [DRAIN, DEPLOY]), MemberStatus.ALIVE, [Cause.DEPLOY, Cause.HOST_DRAIN]),
        (with_holds(WEB, [DEPLOY.failed("")]), MemberStatus.ALIVE, [Cause.FAILED_DEPLOY]),
        (with_holds(WEB, [DEPLOY.in_phase(Phase.CHECKING)]), MemberStatus.ALIVE, []),
    ],
)
def test_an_operators_drain_hides_no_cause_from_gossip(tags, status, expected):
    assert causes(policy_with(tags, status)) == expected
    policy = policy_with(tags, status, [(Cause.OPERATOR_DRAIN, "a")])
    assert causes(policy) == [*expected, Cause.OPERATOR_DRAIN]
    assert policy.snapshot.draining == {A: causes(policy)[0]}
    assert policy.snapshot.drained_members == {"a"}
    assert not policy.snapshot.has_fault(A)
    assert policy.snapshot.refused() == {}


@pytest.mark.parametrize("cause", Cause)
@pytest.mark.parametrize("subject", ["a", A])
def test_any_reported_cause_drains_a_steady_server_until_it_is_withdrawn(cause, subject):
    policy = policy_with(WEB, reported=[(cause, subject)])
    before = policy.snapshot
    assert policy.snapshot is before
    policy.exclude(cause, [])
    policy.handle_timeout({}, 11.0)
    assert (policy.snapshot.draining, policy.snapshot.causes) == ({}, {})
    assert (before.draining, before.causes) == ({A: cause}, {A: [Exclusion(cause, 7)]})


def test_a_snapshot_keeps_the_members_that_it_was_taken_with():
    policy = policy_with(with_holds(WEB, [DRAIN]))
    before = policy.snapshot
    seen = []
    policy.on_member.append(lambda state, now: seen.append((state.name, state.is_present, now)))
    policy.observe([MemberReaped(member("a")), MemberJoined(member("c"))], 11.0)
    assert (before.members["a"].holds, "c" in before.members) == ((DRAIN,), False)
    assert (policy.snapshot.members.keys(), seen) == ({"lb-1", "b", "c"}, [("c", True, 11.0)])


def test_a_member_that_does_not_fit_is_refused():
    policy = Reconciler(ServerSet(SettleConfig(max_servers=1)), PlanConfig(), pytest.fail)
    policy.begin(node(**BACKEND), 0.0)
    policy.handle_timeout({}, 1.0)
    policy.observe([MemberJoined(member("z", **WEB))], 2.0)
    policy.handle_timeout({}, 2.0)
    assert policy.snapshot.refused() == {"z": "its backend is full"}


def test_texts_name_every_cause_with_its_remedy():
    exclusions = [hold_exclusion(DEPLOY), hold_exclusion(DRAIN), Exclusion(Cause.OPERATOR_DRAIN)]
    assert phrases(exclusions, "a") == (
        "by a deploy and by gossip drain (run 'gossip undrain --service web' on its host) "
        "and by an operator (run 'gossip-lb undrain a' on a load balancer)"
    )
    assert statements(exclusions[1:], "a") == (
        "'gossip drain' has drained it; run 'gossip undrain --service web' on its host; also, "
        "an operator has drained it; run 'gossip-lb undrain a' on a load balancer"
    )


def test_a_name_from_the_network_is_quoted_in_a_remedy():
    assert "undrain '{0} $(id)'" in statements([Exclusion(Cause.OPERATOR_DRAIN)], "{0} $(id)")
