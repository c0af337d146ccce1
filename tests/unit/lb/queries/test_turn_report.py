"""Who gets a turn, what is cancelled, and when a release is stopped."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gossip.drain.hold_query import Question, Verdict
from gossip.drain.holds import Kind, Phase
from gossip.drain.thresholds import WINDOW
from lb.policy.rotation import Cause
from lb.queries.backend_hosts import ABSENT_TIME, REBOOT_TIME, StoppedRelease
from lb.queries.seen_deploys import SeenDeploys
from lb.queries.turn_report import APPEAR_TIME, LASTING_TIME, PRIORITY_TIME, RECHECK_TIME
from tests.unit.lb.queries.harness import DOWN, MAINTENANCE, UP, WEB, Balancer

YES, QUEUED, PENDING, CANCELLED = Verdict.YES, Verdict.QUEUED, Verdict.PENDING, Verdict.CANCELLED
API = {"svc.api": "81"}
INSTANCES = {"svc.web": "80 81 82"}
V1, V2 = "x:v1", "x:v2"


def fail_deploy(balancer, name, hold_id="f"):
    balancer.hold(name, Phase.RUNNING, hold_id)
    balancer.hold(name, Phase.FAILED, hold_id)


def lasting_turn(balancer, name, hold_id="x", **fields):
    """Return the report once the short waits of a new deploy are over."""
    balancer.turn(name, hold_id, **fields)
    balancer.wait(APPEAR_TIME)
    return balancer.turn(name, hold_id, **fields)


# --- the limit

SERVICES = st.sampled_from([("web",), ("api",), ("web", "api")])
STATES = st.sampled_from(["idle", "waiting", "running", "running, just failed", "waiting, just failed"])


@settings(max_examples=40)
@given(st.lists(st.tuples(SERVICES, STATES), min_size=1, max_size=8), SERVICES, st.sampled_from([1, 2, 3]))
def test_a_deploy_gets_its_turn_exactly_if_each_of_its_backends_has_room(others, services, api_limit):
    hosts = {f"h{number}": each for number, each in enumerate([*others, (services, "idle")])}
    tags = {name: {f"svc.{s}": "80" if s == "web" else "81" for s in own} for name, (own, _) in hosts.items()}
    balancer = Balancer(0, tags, max_unavailable="50%", max_unavailable_by_backend={"api": str(api_limit)})
    for name, (own, state) in hosts.items():
        if state != "idle":
            balancer.hold(name, state.partition(",")[0], targets=own)
        if state.endswith("failed"):
            balancer.fail(name)
    limits = {"web": max(1, sum("web" in own for own, _ in hosts.values()) // 2), "api": api_limit}
    ahead = [own for own, state in hosts.values() if state not in ("idle", "waiting, just failed")]
    has_room = all(sum(service in own for own in ahead) < limits[service] for service in services)
    assert balancer.turn(f"h{len(others)}", targets=services).verdict is (YES if has_room else QUEUED)


@pytest.mark.parametrize(
    "hosts",
    [{f"api-{number}": API for number in range(4)}, dict.fromkeys("abcd", INSTANCES)],
    ids=["other backend", "instances"],
)
def test_a_percentage_counts_only_the_hosts_of_that_backend(hosts):
    balancer = Balancer(4, hosts)
    balancer.hold("a", Phase.RUNNING)
    assert balancer.turn("b").reason == "behind a (web deploys 1 at a time)"


def test_the_report_says_how_many_deploys_must_end_first():
    balancer = Balancer(6, max_unavailable="2")
    report = [balancer.turn(name) for name in "abcdef"][-1]
    assert (report.ahead, report.reason) == (4, "behind a, b, c and 2 more (web deploys 2 at a time)")


def test_an_earlier_claim_waits_until_a_later_claim_is_withdrawn():
    balancer = Balancer()
    balancer.turn("a")
    assert balancer.turn("b").verdict is QUEUED
    assert balancer.turn("a").reason == "b wanted to deploy at the same time"
    balancer.hold("b", Phase.WAITING)
    assert balancer.turn("a").verdict is YES


def test_no_turn_is_given_to_a_deploy_that_is_unknown_or_has_failed():
    balancer = Balancer(1, {"b": WEB | API})
    assert balancer.ask("a", Question.TURN).verdict is PENDING
    fail_deploy(balancer, "a", "x")
    assert balancer.turn("a").verdict is PENDING
    balancer.hold("b", Phase.CLAIMING)
    assert balancer.turn("b", targets=("web", "api")).verdict is PENDING


def test_a_manual_drain_takes_no_turn():
    balancer = Balancer()
    balancer.hold("a", Phase.RUNNING, kind=Kind.DRAIN)
    assert balancer.turn("b").verdict is YES


def test_a_deploy_without_an_agent_keeps_its_turn_for_a_while_and_then_counts_as_failed():
    balancer = Balancer()
    balancer.hold("a", Phase.RUNNING)
    balancer.fail("a")
    balancer.wait(ABSENT_TIME - 1)
    assert balancer.turn("b").verdict is QUEUED
    balancer.wait(1)
    assert balancer.turn("b").reason == "the deploy of web on a has failed"
    balancer.hold("b", None)
    assert balancer.turn("c").verdict is YES


# --- hosts that are out


@pytest.mark.parametrize(("view", "verdict"), [(MAINTENANCE, YES), (DOWN, YES), (UP, QUEUED)])
def test_a_host_whose_deploy_has_failed_needs_no_turn_unless_it_serves(view, verdict):
    balancer = Balancer()
    fail_deploy(balancer, "b")
    balancer.show("b", view)
    balancer.hold("a", Phase.RUNNING)
    assert balancer.turn("b").verdict is verdict


@pytest.mark.parametrize("hold_id", ["x", V2])
def test_hosts_take_turns_while_all_are_down(hold_id):
    balancer = Balancer(0, dict.fromkeys("abcd", WEB | {"rel.web": "v1"}), max_unavailable="2")
    for name in "abcd":
        balancer.show(name, DOWN, unchanged_for=3600)
    assert [balancer.turn(name, hold_id).verdict for name in "abcd"] == [YES, YES, QUEUED, QUEUED]


def test_a_shared_outage_neither_ends_a_stop_nor_lets_a_host_overtake_the_failed_host():
    balancer = Balancer()
    fail_deploy(balancer, "a", "f:v2")
    for name in "abc":
        balancer.show(name, DOWN)
    assert balancer.turn("b", V2).verdict is CANCELLED
    balancer.hold("b", None, V2)
    assert [balancer.turn(name, V1).verdict for name in "bac"] == [QUEUED, YES, QUEUED]


@pytest.mark.parametrize(
    ("release", "up_for", "down_for", "check_interval", "verdict"),
    [
        ("v1", LASTING_TIME, LASTING_TIME, 0.5, YES),
        ("v1", LASTING_TIME - 1, 3600, 0.5, QUEUED),
        ("v1", 3600, LASTING_TIME - 1, 0.5, QUEUED),
        ("v1", 3600, 19, 10.0, QUEUED),
        ("v0", 3600, 3600, 0.5, QUEUED),
    ],
    ids=["rollback", "outage ends", "outage begins", "rare checks", "untried release"],
)
def test_a_host_needs_no_turn_if_it_stays_down_while_the_release_works_elsewhere(
    release, up_for, down_for, check_interval, verdict
):
    balancer = Balancer(3, {"a": WEB | {"rel.web": release}})
    balancer.show("a", UP, unchanged_for=up_for, check_interval=check_interval)
    balancer.show("b", DOWN, unchanged_for=down_for, check_interval=check_interval)
    balancer.hold("c", Phase.RUNNING)
    assert balancer.turn("b", V1).verdict is verdict


def test_a_release_without_a_name_is_known_to_work_once_a_deploy_ahead_has_passed_its_soak():
    balancer = Balancer()
    balancer.show("a", UP, unchanged_for=3600)
    balancer.show("b", DOWN, unchanged_for=3600)
    balancer.hold("c", Phase.RUNNING)
    for phase in (Phase.RUNNING, Phase.CHECKING, None):
        assert balancer.turn("b").verdict is QUEUED
        balancer.hold("a", phase)
    assert balancer.turn("b").verdict is YES


def test_hosts_that_fail_requests_go_first_but_take_turns():
    balancer = Balancer(4)
    for name in "bc":
        balancer.serve(name, 10, errors=10)
    for name in "abc":
        balancer.hold(name, Phase.WAITING)
    assert [balancer.turn(name).verdict for name in "abc"] == [QUEUED, YES, QUEUED]


def test_a_host_with_one_failed_instance_takes_a_turn():
    balancer = Balancer(2, {"c": {"svc.web": "80 81"}})
    balancer.hold("c", Phase.FAILED, "f", targets=("web=81",))
    balancer.hold("a", Phase.RUNNING)
    assert balancer.turn("c").verdict is QUEUED


def test_a_healthy_host_waits_for_deploys_to_appear_on_hosts_that_are_out_and_then_warns():
    balancer = Balancer()
    balancer.show("b", DOWN)
    assert (balancer.turn("a").verdict, balancer.turn("a").ahead) == (QUEUED, 0)
    balancer.wait(APPEAR_TIME - 1)
    balancer.hold("c", Phase.WAITING)
    balancer.wait(1)
    assert balancer.turn("a").verdict is QUEUED, "the runner is still starting deploys"
    report = lasting_turn(balancer, "a")
    assert report.verdict is YES
    assert report.warning == "web is unhealthy on b, so this deploy exceeds max_unavailable"


def test_no_turn_is_given_while_the_health_of_the_hosts_is_unknown():
    balancer = Balancer()
    balancer.hold("a", Phase.CLAIMING)
    balancer.views = None
    assert balancer.turn("a").verdict is PENDING


def test_a_host_that_is_out_lowers_the_limit():
    balancer = Balancer(4, max_unavailable="2")
    balancer.show("c", DOWN)
    first, second = balancer.turn("a"), balancer.turn("b")
    assert (first.verdict, first.warning, second.verdict) == (YES, "", QUEUED)


def test_an_unhealthy_host_that_never_starts_blocks_the_others_only_for_a_while():
    balancer = Balancer()
    balancer.show("b", DOWN)
    for name in "ab":
        balancer.hold(name, Phase.WAITING)
    balancer.hold("c", Phase.RUNNING)
    balancer.wait(PRIORITY_TIME)
    balancer.turn("a")
    balancer.hold("c", None)
    balancer.wait(PRIORITY_TIME - 1)
    assert balancer.turn("a").verdict is QUEUED
    balancer.wait(1)
    assert balancer.turn("a").verdict is YES


# --- failures


@pytest.mark.parametrize(
    ("failed", "waiting", "is_cancelled"),
    [("f", "x", True), ("f:v2", V2, True), ("f:v2", V1, False), ("f", V1, False), ("f:v2", "x", False)],
)
def test_a_failure_cancels_the_waiting_deploys_of_the_same_release(failed, waiting, is_cancelled):
    balancer = Balancer()
    balancer.hold("b", Phase.WAITING, waiting)
    fail_deploy(balancer, "a", failed)
    balancer.hold("a", None, failed)  # the waiting deploy need not ask while the failure is visible
    assert (balancer.turn("b", waiting).verdict is CANCELLED) is is_cancelled


def test_a_failure_cancels_neither_later_deploys_nor_other_backends_nor_a_rollback_behind_a_deploy():
    balancer = Balancer(4, {"e": API}, max_unavailable="4")
    balancer.hold("e", Phase.WAITING, targets=("api",))
    for name in "ab":
        balancer.hold(name, Phase.RUNNING, "f")
        balancer.hold(name, Phase.WAITING)
    balancer.hold("a", Phase.FAILED, "f")
    assert CANCELLED not in [balancer.turn(name).verdict for name in "abc"]
    assert balancer.turn("e", targets=("api",)).verdict is YES


def test_after_a_restart_the_host_knows_whether_a_failure_came_first():
    balancer = Balancer(5, max_unavailable="5")
    fail_deploy(balancer, "a")
    balancer.restart()
    assert balancer.turn("b", known_failures=("f",)).verdict is YES
    assert balancer.turn("c", known_failures=None).verdict is YES
    assert balancer.turn("d").verdict is CANCELLED
    balancer.fail("a")  # a new host cannot know the failures of dead members
    assert balancer.turn("e").verdict is YES


def test_the_deploys_of_a_member_that_was_reaped_are_forgotten():
    balancer, seen = Balancer(), SeenDeploys()
    balancer.hold("a", Phase.RUNNING)
    seen.observe_all(balancer.decisions.snapshot.members.values(), balancer.decisions.config, 0.0)
    assert [deploy.member for deploy in seen] == ["a"]
    seen.observe_all([], balancer.decisions.config, 0.0)
    assert list(seen) == []


# --- releases


def test_a_release_that_has_used_up_the_limit_is_rejected_however_late():
    balancer = Balancer(5)
    fail_deploy(balancer, "a", "f:v2")
    balancer.wait(86_400)
    assert (
        balancer.turn("b", V2).reason == "v2 has taken out a in web: deploy another release, or add --force"
    )
    assert balancer.stopped_releases() == [StoppedRelease("web", "v2", ("a",))]
    balancer.hold("b", None, V2)
    for name, hold_id, force in (("a", V2, False), ("b", V1, False), ("c", V2, True), ("d", "x", False)):
        assert lasting_turn(balancer, name, hold_id, force=force).verdict is YES
        balancer.hold(name, None, hold_id)


@pytest.mark.parametrize("failed", ["api", "web"])
def test_a_release_that_is_stopped_in_one_backend_is_rejected_only_for_deploys_that_include_it(failed):
    balancer = Balancer(0, dict.fromkeys("abc", WEB | API))
    balancer.hold("a", Phase.FAILED, "f:v2", (failed,))
    for targets in (("api",), ("web",), ("api", "web")):
        report = lasting_turn(balancer, "b", V2, targets=targets, known_failures=None)
        assert report.verdict is (CANCELLED if failed in targets else YES)
        balancer.hold("b", None, V2)


def test_a_release_gets_only_the_part_of_the_limit_that_it_has_not_used_up():
    balancer = Balancer(8)
    fail_deploy(balancer, "a", "f:v2")
    balancer.fail("a")
    assert [balancer.turn(name, V2).verdict for name in "bc"] == [YES, QUEUED]
    assert balancer.stopped_releases() == []


def test_the_failure_of_a_host_that_is_gone_counts_only_while_the_host_may_be_rebooting():
    balancer = Balancer()
    fail_deploy(balancer, "a", "f:v2")
    balancer.fail("a")
    balancer.wait(REBOOT_TIME - 1)
    assert "v2 has taken out a (gone)" in balancer.turn("b", V2).reason
    balancer.wait(1)
    assert balancer.turn("b", V2).verdict is YES


EVIDENCE = {
    "down": lambda balancer: balancer.show("a", DOWN),
    "5xx": lambda balancer: balancer.serve("a", 20, errors=5),
    "unresponsive": lambda balancer: balancer.exclude(Cause.UNRESPONSIVE, ("a", "web", "")),
}


@pytest.mark.parametrize("evidence", EVIDENCE)
@pytest.mark.parametrize(
    "tags", [WEB | {"rel.web": "v2"}, {"role": "backend", "port": "80", "rel.@role": "v2"}]
)
def test_a_release_is_stopped_if_its_host_stays_unhealthy_after_its_deploy(evidence, tags):
    balancer = Balancer(3, {"a": tags})
    balancer.serve("b", 200)
    EVIDENCE[evidence](balancer)
    assert balancer.turn("b", V2).verdict is PENDING
    balancer.wait(RECHECK_TIME)
    assert balancer.turn("b", V2).verdict is CANCELLED
    assert balancer.stopped_releases() == [StoppedRelease("web", "v2", ("a",))]


def test_a_server_that_is_down_only_until_its_first_check_stops_nothing():
    balancer = Balancer(3, {"a": WEB | {"rel.web": "v2"}})
    for _ in range(2):
        balancer.show("a", DOWN)
        assert balancer.turn("b", V2).verdict is PENDING
        balancer.show("a", UP)
        balancer.wait(RECHECK_TIME)
        assert balancer.turn("b", V2).verdict is YES


def test_a_host_is_not_blamed_on_its_release_during_its_deploy_or_once_it_is_gone():
    balancer = Balancer(3, {"a": WEB | {"rel.web": "v2"}})
    balancer.hold("a", Phase.CHECKING, V2)
    balancer.show("a", DOWN)
    assert balancer.stopped_releases() == []
    balancer.hold("a", None, V2)
    balancer.fail("a")
    assert balancer.stopped_releases() == []


def test_errors_stop_a_release_only_while_they_are_recent_and_exceed_those_of_other_releases():
    balancer = Balancer(3, {"a": WEB | {"rel.web": "v2"}})
    for name in "abc":
        balancer.serve(name, 100, errors=30)
    assert balancer.stopped_releases() == []
    balancer.serve("a", 100, errors=100)
    assert balancer.stopped_releases() != []
    balancer.wait(WINDOW + 1)
    assert balancer.stopped_releases() == []


def test_a_release_that_is_stopped_during_a_drain_does_not_start_unless_it_is_a_repair():
    balancer = Balancer(4)
    fail_deploy(balancer, "c")
    balancer.show("c", DOWN)
    for name in "cb":
        balancer.turn(name, V2)
        balancer.hold(name, Phase.DRAINING, V2)
        balancer.show(name, MAINTENANCE)
    fail_deploy(balancer, "a", "f:v2")
    assert balancer.drain("b", V2).verdict is CANCELLED
    assert balancer.drain("c", V2).verdict is YES


def test_a_release_whose_container_was_withdrawn_is_stopped_and_delays_no_other_release():
    balancer = Balancer(3, {"a": {"rel.web": "v2"}})
    assert balancer.turn("c", V1).verdict is YES
    balancer.hold("c", None, V1)
    assert lasting_turn(balancer, "b", V2).verdict is CANCELLED


@pytest.mark.parametrize(
    ("tags", "target"),
    [
        ({"out.web": "80", "rel.web": "v2"}, "web"),
        ({"rel.web": "v2"}, "web"),
        ({"rel.web": "v2"}, "web=80"),
    ],
    ids=["agent restarted", "container stopped", "only instance stopped"],
)
def test_a_drained_host_without_servers_does_not_stop_its_release(tags, target):
    balancer = Balancer(3, {"a": tags})
    balancer.hold("a", Phase.RUNNING, targets=(target,), kind=Kind.DRAIN)
    assert lasting_turn(balancer, "b", V2).verdict is YES
    assert balancer.stopped_releases() == []


def test_a_drain_does_not_hide_a_failed_deploy():
    balancer = Balancer(3, {"a": {"rel.web": "v2"}})
    fail_deploy(balancer, "a", "f:v2")
    balancer.hold("a", Phase.RUNNING, kind=Kind.DRAIN)
    assert balancer.turn("b", V2).verdict is CANCELLED
    assert balancer.stopped_releases() == [StoppedRelease("web", "v2", ("a",))]


def test_a_host_that_fails_some_requests_does_not_get_a_stopped_release():
    balancer = Balancer()
    fail_deploy(balancer, "a", "f:v2")
    balancer.serve("b", 100, errors=6)
    assert balancer.turn("b", V2).verdict is CANCELLED


def test_a_host_that_is_down_with_the_older_release_does_not_stop_the_rollback():
    balancer = Balancer(0, dict.fromkeys("abcd", WEB | {"rel.web": "v1"}))
    balancer.show("d", DOWN)
    assert lasting_turn(balancer, "a", V2).verdict is YES
    balancer.retag("a", WEB | {"rel.web": "v2"})
    for name in "ab":
        assert lasting_turn(balancer, name, V1).verdict is YES
        balancer.hold(name, None, V1)
    balancer.show("a", DOWN)
    assert lasting_turn(balancer, "c", V2).verdict is CANCELLED, "the rollback does not end the stop"


def test_an_error_rate_that_differs_only_by_chance_stops_nothing():
    balancer = Balancer(2, {"a": WEB | {"rel.web": "v2"}})
    balancer.serve("a", 150, errors=8)
    balancer.serve("b", 1200, errors=54)
    assert balancer.stopped_releases() == []


def test_a_host_that_died_during_its_command_cancels_no_deploy_that_starts_much_later():
    balancer = Balancer()
    balancer.hold("a", Phase.RUNNING)
    balancer.fail("a")
    balancer.wait(ABSENT_TIME + 1)
    assert balancer.turn("b").verdict is YES


# --- gossip cancel


def cancel(balancer, service="web"):
    return balancer.ask("a", Question.CANCEL, "cancel", (service,))


def test_cancel_ends_the_deploys_that_have_not_reached_their_commands():
    balancer = Balancer(4, {"e": API}, max_unavailable="2")
    for name, phase in zip("abc", (Phase.RUNNING, Phase.DRAINING, Phase.WAITING), strict=True):
        balancer.turn(name)
        balancer.hold(name, phase)
    balancer.hold("e", Phase.WAITING, targets=("api",))
    assert cancel(balancer).reason == "the deploys on b, c have not ended yet"
    assert balancer.turn("c").reason == "an operator ran 'gossip cancel' on a"
    assert balancer.drain("b").verdict is CANCELLED
    for name in "bc":
        balancer.hold(name, None)
    balancer.hold("d", Phase.WAITING)
    report = cancel(balancer)
    assert report.verdict is YES
    assert report.reason == "cancelled the deploys on b, c; the deploys on a have started, and will finish"
    assert (balancer.turn("d").verdict, balancer.turn("e", targets=("api",)).verdict) == (YES, YES)


def test_cancel_does_not_wait_for_the_deploys_of_dead_members():
    balancer = Balancer()
    for name, phase in (("b", Phase.WAITING), ("c", Phase.RUNNING)):
        balancer.hold(name, phase)
        balancer.fail(name)
    assert cancel(balancer).reason == "no deploy was waiting"


def test_cancel_names_the_backends_if_it_has_no_such_service():
    report = cancel(Balancer(), "wbe")
    assert (report.verdict, report.backends) == (Verdict.NOT_MINE, ("web", "api"))
    assert cancel(Balancer()).reason == "no deploy was waiting"
