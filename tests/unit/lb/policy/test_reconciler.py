"""The reconciler takes a node's effects and returns plans."""

import pytest

from gossip.serf.effects import (
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberReaped,
    MemberUpdated,
    PushPullReceived,
    UserEventReceived,
)
from gossip.serf.members import MemberStatus
from gossip.serf.roster import NOTABLE_DEPARTURES
from gossip.swim.effects import NameConflict
from gossip.swim.evidence import Evidence, ProbeRecord
from gossip.wire.address import Address
from gossip.wire.serf_messages import UserEvent
from lb.policy.decision import Note, Topic
from lb.policy.health import Health
from lb.policy.plan import MappedName, PlanConfig, Registration, Rejection
from lb.policy.reconciler import RESYNC_INTERVAL, Reconciler
from lb.policy.rotation import Cause
from lb.policy.server_set import ServerSet, SettleConfig
from tests.unit.lb.policy.reconciler_harness import BACKEND, CLAIM, member, node, reconciler
from tests.unit.serf.harness import PORT, Rig, alive, host

WEB_1 = CLAIM.key


def members(plan):
    return [server.member for server in plan.servers]


def test_arrival_returns_a_step_with_the_plans_before_and_after():
    lb = reconciler()
    lb.begin(node(), 0.0)
    assert lb.observe([MemberJoined(member())], 5.0)
    step = lb.handle_timeout({}, 5.0)
    assert (members(step.before), members(step.after)) == ([], ["web-1"])
    assert step.after is lb.plan
    assert [change.member for change in step.decision.changes] == ["web-1"]


def test_leave_broadcast_is_distrusted_during_a_name_conflict():
    lb = reconciler()
    lb.begin(node(), 0.0)
    lb.observe([MemberJoined(member()), MemberJoined(member("web-2", role="backend", port="81"))], 5.0)
    lb.handle_timeout({}, 5.0)
    lb.observe([NameConflict("web-1", Address("10.0.0.9", 7946), Address("10.0.0.7", 7946))], 6.0)
    left = member()
    left.become(MemberStatus.LEFT, 7.0)
    lb.observe([MemberLeft(left)], 7.0)
    lb.handle_timeout({WEB_1: Health.UP}, 10.0)
    assert "web-1" in members(lb.plan)


def test_a_member_is_released_only_in_the_backends_that_it_asked_about():
    lb = Reconciler(ServerSet(SettleConfig()), PlanConfig(backends=("api", "web")), pytest.fail)
    lb.begin(node(), 0.0)
    hosts = [member(f"host-{n}", bytes((10, 0, 1, n)), **{"svc.api": "81", "svc.web": "80"}) for n in (1, 2)]
    lb.observe([MemberJoined(each) for each in hosts], 5.0)
    lb.handle_timeout({}, 5.0)
    for at, each in enumerate(hosts, 10):
        each.become(MemberStatus.LEAVING, at)
        lb.observe([MemberUpdated(each)], at)
    lb.note_release("host-2", {"api"}, 13.0)
    lb.handle_timeout({server.key: Health.UP for server in lb.plan.servers}, 12.0)
    assert lb.draining.keys() == {("host-1", "web", ""), ("host-2", "api", "")}


def test_server_moves_when_its_new_address_accepts_connections():
    lb = reconciler()
    lb.begin(node(), 0.0)
    lb.observe([MemberJoined(member())], 5.0)
    lb.handle_timeout({}, 5.0)
    lb.observe([MemberUpdated(member(role="backend", port="81"))], 10.0)
    assert lb.handle_timeout({WEB_1: Health.UP}, 10.0) is None
    assert [(registration.host, registration.port) for registration in lb.moves] == [("10.0.0.9", 81)]
    assert lb.notes == (Note("web-1", Topic.MOVING, "10.0.0.9 81", "web"),)
    step = lb.handle_timeout({WEB_1: Health.UP}, 11.0, [("10.0.0.9", 81)])
    assert [server.port for server in step.after.servers] == [81]
    assert (lb.moves, lb.kept, dict(lb.full)) == ((), (), {})


def test_no_step_is_returned_when_nothing_changed():
    lb = reconciler()
    lb.begin(node(), 0.0)
    assert lb.handle_timeout({}, 5.0) is None


def test_effects_unrelated_to_servers_call_for_no_decision():
    event = UserEventReceived(UserEvent(ltime=1, name="x", payload=b"", coalesce=False))
    assert not reconciler().observe([event], 0.0)


def test_members_that_the_node_already_knows_are_added_at_the_start():
    lb = reconciler()
    lb.begin(node(**BACKEND), 5.0)
    assert members(lb.handle_timeout({}, 5.0).after) == ["lb-1"]


def test_rejected_members_are_listed_with_the_reason():
    lb = reconciler(lambda _: None)
    assert lb.snapshot.refused() == {}
    lb.begin(node(role="backend"), 0.0)
    assert lb.snapshot.refused() == {"lb-1": "no port tag (see --default-port)"}


def test_missed_event_is_made_up_for_by_the_next_resync():
    lb, follows = reconciler(), node()
    lb.begin(follows, 0.0)
    follows.set_tags(BACKEND, 1.0)
    assert lb.next_deadline() == 30.0
    assert lb.handle_timeout({}, 29.9) is None
    assert members(lb.handle_timeout({}, 30.0).after) == ["lb-1"]
    assert lb.next_deadline() == 60.0


def test_initial_plan_has_the_restored_servers():
    lb = reconciler()
    lb.start_from([CLAIM], 0.0)
    assert members(lb.plan) == ["web-1"]


def test_reconfigure_changes_the_plan_at_once_and_rereads_all_members():
    lb = reconciler()
    lb.begin(node(**BACKEND), 5.0)
    lb.handle_timeout({}, 5.0)
    registration = Registration("web", "lb-1", lb.plan.servers[0].host, lb.plan.servers[0].port, 100)
    rules = PlanConfig(static_servers={registration.endpoint: "mine"}, allow_loopback=True)
    assert [server.name for server in lb.replanned(rules).servers] == ["mine"]
    assert [server.name for server in lb.plan.servers] == ["lb-1"]
    lb.reconfigure(rules)
    assert [server.name for server in lb.plan.servers] == ["mine"]
    assert lb.next_deadline() < 5.0


def test_rejections_and_renames_are_reported():
    complaints = []
    lb = reconciler(complaints.append)
    lb.begin(node(), 0.0)
    lb.observe([MemberJoined(member("web 1")), MemberJoined(member("b", role="backend"))], 5.0)
    lb.handle_timeout({}, 5.0)
    assert complaints[0] == Rejection("b", "no port tag (see --default-port)")
    assert [type(about) for about in complaints[1:]] == [MappedName]


def test_health_is_needed_only_while_a_server_may_be_drained_or_removed():
    lb = reconciler()
    lb.begin(node(), 0.0)
    lb.observe([MemberJoined(member())], 5.0)
    lb.handle_timeout({}, 5.0)
    assert not lb.needs_health(5.0)
    failed = member()
    failed.become(MemberStatus.FAILED, 6.0)
    lb.observe([MemberFailed(failed)], 6.0)
    lb.handle_timeout({}, 6.0)
    assert lb.needs_health(6.0)
    lb.observe([MemberJoined(member())], 7.0)
    lb.handle_timeout({WEB_1: Health.UP}, 7.0)
    assert not lb.needs_health(7.0)


def test_servers_over_capacity_are_reported():
    complaints = []
    lb = Reconciler(ServerSet(SettleConfig()), PlanConfig(max_servers_per_backend=1), complaints.append)
    lb.start_from([CLAIM, Registration("web", "web-2", "10.0.0.8", 80, 100)], 0.0)
    assert members(lb.plan) == ["web-1"]
    assert complaints == [Rejection("web-2", "backend is full (1 servers)")]


def test_names_that_a_peer_reports_as_left_remove_a_server_unless_they_are_members():
    lb = reconciler()
    lb.start_from([CLAIM, Registration("web", "lb-1", "10.0.0.1", 80, 100)], 0.0)
    lb.begin(node(**BACKEND), 0.0)
    assert lb.observe([PushPullReceived((), ("web-1", "lb-1"), initiated=True)], 1.0)
    assert members(lb.handle_timeout({}, 3.0).after) == ["lb-1"]


def test_operator_drained_and_unresponsive_servers_are_drained():
    lb = reconciler()
    lb.begin(node(), 0.0)
    lb.observe([MemberJoined(member()), MemberJoined(member("web-2", role="backend", port="81"))], 5.0)
    said = {WEB_1: Health.UP, ("web-2", "web", ""): Health.UP}
    lb.handle_timeout({}, 5.0)
    assert lb.exclude(Cause.OPERATOR_DRAIN, [("web-1", 6)])
    assert not lb.exclude(Cause.OPERATOR_DRAIN, [("web-1", 6)])
    assert lb.handle_timeout(said, 6.0).decision.draining == lb.draining == {WEB_1: Cause.OPERATOR_DRAIN}
    lb.exclude(Cause.OPERATOR_DRAIN, [])
    lb.exclude(Cause.UNRESPONSIVE, [(WEB_1, None)])
    assert not lb.held(8.0).unresponsive
    lb.handle_timeout(said, 9.0)
    assert lb.draining == {WEB_1: Cause.UNRESPONSIVE}
    assert [server.key for server in lb.held(9.0).unresponsive] == [WEB_1]


def test_reconciler_has_no_members_before_the_node_runs():
    lb = reconciler()
    assert lb.observe([PushPullReceived((), ("web-1",), initiated=True)], 0.0)


def test_dry_run_predicts_the_next_step_without_taking_it():
    lb = reconciler()
    assert not lb.has_begun
    lb.begin(node(), 0.0)
    assert lb.has_begun
    lb.observe([MemberJoined(member())], 5.0)
    lb.handle_timeout({}, 5.0)
    lb.observe([MemberJoined(member("web-2", role="backend", port="81"))], 5.1)
    coming = lb.rehearsal({}, 5.1)()
    assert [change.member for change in coming.decision.changes] == ["web-2"]
    assert members(lb.plan) == ["web-1"]


def test_plan_can_be_made_from_any_registrations():
    lb = reconciler()
    assert members(lb.plan_for([CLAIM])) == ["web-1"]
    assert members(lb.plan) == []


def crashed(*names):
    """Return a node that considers these members failed, and a reconciler that has their servers."""
    rig = Rig(members=("n1", "n2", "n3", "db-1"))
    lb = reconciler(lambda _: None)
    lb.begin(rig.node, rig.now)
    servers = [member(f"n{i}", host(f"n{i}"), role="backend", port=str(80 + i)) for i in (1, 2, 3)]
    lb.observe([MemberJoined(each) for each in servers], 5.0)
    lb.handle_timeout({}, 5.0)
    for each in servers:
        if each.name in names:
            rig.fail(each.name)
            each.become(MemberStatus.FAILED, rig.now)
            lb.observe([MemberFailed(each)], rig.now)
    return rig, lb


def test_balancer_that_lost_most_of_the_cluster_removes_no_server_for_five_minutes():
    rig, lb = crashed("n1", "n2", "n3")
    assert "minority" in state_after(rig, lb, 1.0, 200.0)
    state_after(rig, lb, 400.0, 432.0)
    assert members(lb.plan) == ["n3"]


def state_after(rig, lb, *times, first=Health.DOWN):
    healths = {("n1", "web", ""): first, ("n2", "web", ""): Health.DOWN, ("n3", "web", ""): Health.UP}
    for seconds in times:
        lb.handle_timeout(healths, rig.now + seconds)
    return str(lb.state)


@pytest.mark.parametrize(
    ("event", "name", "is_minority"),
    [
        (MemberJoined, "new", False),
        (MemberJoined, "n1", False),
        (MemberReaped, "n1", False),
        (MemberJoined, "db-1", True),
    ],
)
def test_member_that_is_replaced_returns_or_is_reaped_is_not_lost(event, name, is_minority):
    rig, lb = crashed("n1", "n2", "n3")
    lb.observe([event(member(name, host("n9")))], rig.now)
    assert ("minority" in state_after(rig, lb, 1.0)) is is_minority
    assert lb.snapshot.is_minority is is_minority


def test_server_of_a_failed_member_that_has_expired_stays_until_it_fails_its_health_check():
    rig, lb = crashed("n1")
    lb.observe([MemberReaped(rig.member("n1"))], rig.now)
    assert "disputed" in state_after(rig, lb, 1.0, 5.0, first=Health.UP)
    assert "n1" in members(lb.plan)
    assert ("n1", "web", "") not in lb.draining
    state_after(rig, lb, 6.0, 7.0, first=Health.REFUSED)
    assert "n1" not in members(lb.plan)


def test_member_whose_server_was_removed_is_not_lost():
    rig, lb = crashed("n1", "n2", "n3")
    assert "minority" not in state_after(rig, lb, 1.0, 2.0, first=Health.REFUSED)


@pytest.mark.parametrize(
    ("evidence", "is_removed"),
    [
        (Evidence("n2"), True),
        (Evidence("me", "n2", probe=ProbeRecord(0.0, ("n2",), ())), True),
        (Evidence("me", "me", probe=ProbeRecord(0.0, ("n2",), ("n2",))), True),
        (Evidence("me", "me", probe=ProbeRecord(0.0, ("n2",), ())), False),
    ],
)
def test_unreachable_server_is_removed_soon_only_if_another_member_agrees(evidence, is_removed):
    rig, lb = crashed()
    rig.fail("n1")
    lb.observe([MemberFailed(rig.member("n1"), evidence)], rig.now)
    state_after(rig, lb, 0.0, 1.0)
    assert ("n1" not in members(lb.plan)) is is_removed


def test_a_successor_is_alive_at_the_same_address_and_port():
    rig, lb = crashed("n1", "n2", "n3")
    rig.hear(alive("web-9", addr=host("n1")))
    # the members share one host and differ in their ports
    rig.hear(alive("web-8", addr=host("n2"), port=PORT + 1))
    rig.hear(alive("web-7", addr=host("n3")))
    rig.suspect("web-7")
    answering = {(name, "web", ""): Health.UP for name in ("n1", "n2", "n3")}
    step = lb.handle_timeout(answering, rig.now)
    assert [(change.member, change.successor) for change in step.decision.changes] == [("n1", "web-9")]


def test_earlier_departure_is_read_only_while_it_has_a_server(monkeypatch):
    rig, lb = Rig(members=("db-1",)), reconciler()
    for name in ("n1", "n2"):
        rig.retag(name, **BACKEND)
    lb.begin(rig.node, rig.now)
    lb.handle_timeout({}, rig.now + 5)
    rig.fail("n1", 2)
    departed = [f"n{10 + number}" for number in range(2 * NOTABLE_DEPARTURES)]
    for name in departed:
        rig.hear(alive(name))
        rig.leave(name)
    lb.observe(rig.effects(), rig.now + 5)
    monkeypatch.delattr(type(rig.node), "members")
    healthy = {server.key: Health.UP for server in lb.plan.servers}

    rig.now += RESYNC_INTERVAL
    lb.handle_timeout(healthy, rig.now)
    assert lb.snapshot.members.keys() == {"me", "db-1", "n1", "n2", *departed[-NOTABLE_DEPARTURES:]}
    rig.hear(alive("web-9", addr=host("n1")))
    step = lb.handle_timeout(healthy, rig.now)
    assert [(change.member, change.successor) for change in step.decision.changes] == [("n1", "web-9")]


def test_backends_of_a_member_are_those_that_it_advertises_for_this_balancer():
    rig, lb = Rig(members=("a",)), reconciler(lambda _: None)
    for incarnation, (tags, services) in enumerate(
        [
            ({"role": "backend", "port": "80"}, {"web"}),
            ({"out.web": "80", "svc.api": "81"}, {"web"}),
            ({"role": "shop", "port": "80"}, set()),
            ({"svc.web": "a typo"}, set()),
        ],
        2,
    ):
        rig.retag("a", incarnation, **tags)
        lb.begin(rig.node, rig.now)
        assert lb.snapshot.backends_of("a") == services
    assert not lb.snapshot.backends_of("b")
