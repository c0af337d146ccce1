"""Which servers a hold takes out of rotation, and when a backend keeps a held server."""

import pytest

from gossip.drain.holds import FALLBACK_CLAIM, Hold, Kind, Phase, Target, with_holds
from gossip.serf.members import MemberStatus
from lb.policy.health import Health
from lb.policy.holds import HeldServers
from lb.policy.members import read_member
from lb.policy.plan import MemberFact, PlanConfig
from lb.policy.reconciler import UNSEEN_HOLD_TIME
from lb.policy.view import ServerName, ServerView, Traffic
from tests.unit.lb.policy.harness import NOW, WEB, held
from tests.unit.lb.policy.reconciler_harness import BACKEND, CLAIM, node, reconciler
from tests.unit.serf.harness import Rig


def decided(views=None, healths=None, **members):
    """Return the policy after these members, UP unless in `healths`, have got these tags."""
    rig, decisions = Rig(members=tuple(members)), reconciler()
    for name, tags in members.items():
        rig.retag(name, 2, **with_holds(tags, []))
    decisions.begin(rig.node, 0.0)
    decisions.handle_timeout({}, 10.0)
    for name, tags in members.items():
        rig.retag(name, 3, **tags)
    decisions.begin(rig.node, NOW)
    decisions.note_servers(views or {})
    decisions.handle_timeout(
        {server.key: (healths or {}).get(server.member, Health.UP) for server in decisions.plan.servers}, NOW
    )
    return decisions


def names(servers):
    return {(server.member, server.port) for server in servers}


@pytest.mark.parametrize("phase", Phase)
@pytest.mark.parametrize("kind", Kind)
def test_a_server_is_disabled_from_the_drain_until_the_check(phase, kind):
    decisions = decided(a=held(phase, kind=kind), b=WEB)
    is_out = phase in (Phase.DRAINING, Phase.RUNNING, Phase.FAILED)
    is_stopping = is_out and kind is Kind.DEPLOY and phase is not Phase.DRAINING
    assert decisions.has_holds is is_out
    assert names(decisions.held(NOW).servers) == ({("a", 80)} if is_out else set())
    assert names(decisions.held(NOW).stopping) == ({("a", 80)} if is_stopping else set())


@pytest.mark.parametrize(
    ("tags", "target", "ports"),
    [
        ({"svc.web": ":81 :82"}, Target("web", "82"), {82}),
        ({"svc.web": ":81 :82"}, Target("web"), {81, 82}),
        (BACKEND, Target("@role"), {80}),
        (BACKEND | {"svc.web": "81"}, Target("@role"), set()),
        (WEB, Target("api"), set()),
    ],
)
def test_a_hold_covers_only_its_targets(tags, target, ports):
    decisions = decided(a=held(Phase.RUNNING, target, tags), b=WEB)
    assert names(decisions.held(NOW).servers) == {("a", port) for port in ports}


@pytest.mark.parametrize(
    ("tags", "is_kept"),
    [
        (held(Phase.DRAINING), True),
        (held(Phase.RUNNING, keeps_serving=True), True),
        (held(Phase.RUNNING), False),
        (held(Phase.FAILED), False),
    ],
)
def test_the_only_server_gets_requests_during_a_deploy_only_if_the_deploy_has_said_so(tags, is_kept):
    decisions = decided(a=tags)
    assert len(decisions.last_servers) == (decisions.snapshot.min_servers if is_kept else 0)
    assert bool(decisions.held(NOW).servers) is not is_kept


@pytest.mark.parametrize(("early", "late"), ["ab", "ba"])
def test_the_earlier_of_two_holds_gets_its_server_drained(early, late):
    decisions = decided(**{early: held(Phase.DRAINING, since=1), late: held(Phase.DRAINING, since=2)})
    assert names(decisions.held(NOW).servers) == {(early, 80)}


@pytest.mark.parametrize("traffic", Traffic)
def test_an_operators_own_server_replaces_a_held_server_if_it_can_take_requests(traffic):
    views = {
        ServerName("web", "a"): ServerView(Traffic.ACTIVE),
        ServerName("web", "static"): ServerView(traffic),
    }
    can_replace = traffic in (Traffic.ACTIVE, Traffic.BACKUP, Traffic.STANDBY)
    assert bool(decided(views, a=held(Phase.DRAINING)).held(NOW).servers) is can_replace


FALLBACK = held(Phase.FAILED, claim=FALLBACK_CLAIM)
DRAINING_FALLBACK = FALLBACK | Hold("next", Kind.DEPLOY, Phase.DRAINING, 2, (Target("web"),)).tags
RUNNING_FALLBACK = FALLBACK | Hold("next", Kind.DEPLOY, Phase.RUNNING, 2, (Target("web"),)).tags


@pytest.mark.parametrize(
    ("own", "own_health", "peer", "peer_health", "fallbacks"),
    [
        pytest.param(FALLBACK, Health.IDLE, WEB, Health.DOWN, "a", id="no other server"),
        pytest.param(FALLBACK, Health.DOWN, FALLBACK, Health.UP, "ab", id="all have failed"),
        pytest.param(FALLBACK, Health.UP, WEB, Health.UP, "", id="peer has recovered"),
        pytest.param(FALLBACK, Health.IDLE, held(Phase.DRAINING), Health.UP, "", id="peer is kept"),
        pytest.param(FALLBACK, Health.IDLE, WEB, Health.UNKNOWN, "", id="reload while drained"),
        pytest.param(FALLBACK, Health.UP, WEB, Health.UNKNOWN, "a", id="reload while serving"),
        pytest.param(held(Phase.FAILED), Health.IDLE, WEB, Health.DOWN, "", id="other failure"),
        pytest.param(DRAINING_FALLBACK, Health.UP, FALLBACK, Health.UP, "b", id="can be spared"),
        pytest.param(DRAINING_FALLBACK, Health.UP, WEB, Health.DOWN, "a", id="cannot be spared"),
        pytest.param(RUNNING_FALLBACK, Health.UP, WEB, Health.DOWN, "", id="command runs"),
    ],
)
def test_fallbacks_are_in_rotation_only_while_no_other_server_works(
    own, own_health, peer, peer_health, fallbacks
):
    found = decided(healths={"a": own_health, "b": peer_health}, a=own, b=peer).held(NOW)
    assert names(found.fallbacks - found.servers) == {(name, 80) for name in fallbacks}
    assert (("a", 80) in names(found.servers)) is ("a" not in fallbacks)


def test_a_fallback_that_is_not_serving_leaves_an_unchecked_peer_in_charge():
    healths = {"a": Health.IDLE, "b": Health.UNKNOWN}
    assert not decided(healths=healths, a=FALLBACK, b=WEB, c=held(Phase.DRAINING)).last_servers


def test_an_operators_own_server_is_preferred_to_a_fallback():
    views = {ServerName("web", "static"): ServerView(Traffic.BACKUP)}
    assert not decided(views, a=FALLBACK).last_servers


def test_a_fallback_that_joins_after_a_reboot_is_configured_and_disabled():
    rig, decisions = Rig(members=("a", "b")), reconciler()
    rig.retag("a", 2, **FALLBACK)
    rig.retag("b", 2, **WEB)
    decisions.begin(rig.node, 0.0)
    decisions.handle_timeout({}, NOW)
    assert names(decisions.held(NOW).servers) == {("a", 80)}


def test_a_restored_server_keeps_its_state_for_a_while_until_gossip_mentions_its_member():
    decisions = reconciler()
    assert (decisions.snapshot.members, decisions.config.backends) == ({}, ("web",))
    decisions.start_from([CLAIM], 0.0)
    decisions.begin(node(), 0.0)
    assert names(decisions.held(1.0).unknown) == {("web-1", 80)}
    assert decisions.held(UNSEEN_HOLD_TIME) == HeldServers()


def release_of(backend, tags):
    fact = MemberFact("a", MemberStatus.ALIVE, "10.0.0.1", tags)
    return read_member(fact, 0.0, PlanConfig()).release_in(backend)


def test_release_of_a_backend_is_that_of_its_service():
    tags = WEB | {"svc.api": "81", "rel.web": "v2"}
    assert [release_of(backend, tags) for backend in ("web", "api")] == ["v2", ""]


@pytest.mark.parametrize("phase", Phase)
def test_a_service_is_not_taken_for_the_role_of_its_host_during_its_deploy(phase):
    tags = held(phase, tags=BACKEND | {"svc.web": "81", "rel.web": "v2", "rel.@role": "v1"})
    assert release_of("web", tags) == ("" if phase is Phase.FAILED else "v2")


def test_a_deploy_of_the_role_does_not_stop_a_drained_service_of_the_same_host():
    holds = [Hold("x", Kind.DEPLOY, Phase.RUNNING, 1, (Target("@role"),))]
    holds.append(Hold("y", Kind.DRAIN, Phase.RUNNING, 2, (Target("web"),)))
    decisions = decided(a=with_holds(BACKEND | {"svc.web": "81"}, holds), b=WEB).held(NOW)
    assert (names(decisions.servers), names(decisions.stopping)) == ({("a", 81)}, set())
