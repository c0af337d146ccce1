"""Which faults are blamed on a release, by the stop of a release and by the soak."""

import pytest

from gossip.deploy.soak import Soak
from gossip.drain.hold_query import Question, Verdict
from gossip.drain.holds import Kind, Phase
from gossip.drain.thresholds import WINDOW
from lb.policy.rotation import Cause
from lb.policy.view import AttemptCounters
from lb.queries.release_history import PROVING_TIME
from tests.unit.lb.queries.harness import DOWN, MAINTENANCE, UP, WEB, Balancer

V1, V2 = WEB | {"rel.web": "v1"}, WEB | {"rel.web": "v2"}
DEPLOY = "x:v2"


def stopped(balancer):
    return [each.release for each in balancer.stopped_releases()]


def serve_for(balancer, seconds):
    for wait in (0, seconds):
        balancer.wait(wait)
        snapshot = balancer.snapshot()
        for backend in snapshot.unproven_backends():
            snapshot.record_releases(backend)


def install_v2(balancer, name):
    balancer.turn(name, DEPLOY)
    balancer.show(name, MAINTENANCE)
    balancer.retag(name, {**balancer.tags(name), **V2})
    balancer.hold(name, Phase.CHECKING, DEPLOY)
    balancer.show(name, UP)


def soak_of_a(balancer, traffic):
    soak = Soak()
    soak.add({"lb": balancer.ask("a", Question.USE, DEPLOY)})
    traffic()
    soak.add({"lb": balancer.ask("a", Question.USE, DEPLOY)})
    return soak


@pytest.mark.parametrize("fault", [lambda b, name: b.show(name, DOWN), lambda b, name: b.serve(name, 50, 50)])
@pytest.mark.parametrize(("seconds", "releases"), [(PROVING_TIME - 1, ["v1"]), (PROVING_TIME, [])])
def test_a_release_that_has_served_well_is_not_blamed_for_an_outage(fault, seconds, releases):
    balancer = Balancer(0, {"a": V1, "b": V1})
    serve_for(balancer, seconds)
    for name in "ab":
        fault(balancer, name)
    serve_for(balancer, 1)
    assert stopped(balancer) == releases


@pytest.mark.parametrize(("down", "releases"), [("a", ["v2"]), ("b", []), ("abc", [])])
def test_in_mid_rollout_only_the_new_release_is_blamed_and_only_for_its_own_fault(down, releases):
    balancer = Balancer(0, dict.fromkeys("abc", V1))
    serve_for(balancer, PROVING_TIME)
    balancer.retag("a", V2)
    serve_for(balancer, PROVING_TIME)
    for name in down:
        balancer.show(name, DOWN)
    assert stopped(balancer) == releases


def test_a_new_release_is_not_blamed_while_the_other_releases_are_down_too():
    balancer = Balancer(2, {"a": V2})
    serve_for(balancer, 1)
    for name in "ab":
        balancer.show(name, DOWN)
    assert stopped(balancer) == []


def test_an_ejection_stops_a_release_in_mid_rollout():
    balancer = Balancer(3, {"a": V2})
    balancer.exclude(Cause.EJECTED, ("a", "web", ""))
    assert stopped(balancer) == ["v2"]


def test_the_history_forgets_hosts_that_are_no_longer_members():
    balancer = Balancer(0, {"a": V1})
    serve_for(balancer, PROVING_TIME)
    assert not balancer.snapshot().unproven_backends()
    balancer.queries.history.retain(())
    assert balancer.snapshot().unproven_backends() == {"web"}


@pytest.mark.parametrize(
    ("release", "before", "after", "is_rejected", "is_stopped"),
    [
        (V1, 0, 30, True, True),
        (V1, 95, 95, False, False),
        (V1, 200, 200, True, False),
        (V2, 100, 120, True, True),
    ],
)
def test_an_only_host_is_compared_with_its_previous_release_if_that_worked(
    release, before, after, is_rejected, is_stopped
):
    balancer = Balancer(0, {"a": release})
    balancer.serve("a", 200, before)
    install_v2(balancer, "a")
    assert bool(soak_of_a(balancer, lambda: balancer.serve("a", 200, after)).rejection()) is is_rejected
    balancer.hold("a", None, DEPLOY)
    assert bool(stopped(balancer)) is is_stopped


def test_a_soak_does_not_compare_a_release_with_itself():
    balancer = Balancer(0, {"a": V1, "b": V2, "c": V2, "d": V1})
    install_v2(balancer, "a")
    soak = soak_of_a(balancer, lambda: [balancer.serve(name, 100, 30 * (name != "d")) for name in "abcd"])
    assert "against 0 of 100" in soak.rejection()


@pytest.mark.parametrize(
    "attempts", [AttemptCounters(20, redispatched=20), AttemptCounters(20, client_aborts=20)]
)
def test_a_soak_counts_attempts_that_were_retried_or_abandoned(attempts):
    balancer = Balancer(2)
    install_v2(balancer, "a")
    soak = soak_of_a(balancer, lambda: (balancer.show("a", UP, attempts=attempts), balancer.serve("b", 40)))
    assert "20 of 20" in soak.rejection()


def traffic(balancer, **errors):
    """Send 200 requests to each named host, of which so many fail. Earlier requests are no longer recent."""
    balancer.wait(WINDOW)
    for name, failed in errors.items():
        balancer.serve(name, 200, failed)


def eject(balancer, *names):
    balancer.exclude(Cause.EJECTED, *((name, "web", "") for name in names))


def start_on_a(balancer, release, polled_views=(DOWN, UP)):
    """Run a deploy up to its health check."""
    hold = f"x:{release}"
    balancer.turn("a", hold)
    balancer.hold("a", Phase.DRAINING, hold)
    balancer.turn("a", hold)  # a late repetition
    eject(balancer)
    balancer.show("a", MAINTENANCE)
    balancer.retag("a", {**balancer.tags("a"), "rel.web": release})
    balancer.hold("a", Phase.CHECKING, hold)
    for view in polled_views:
        balancer.show("a", view)
        balancer.ask("a", Question.USE, hold)


def deploy_on_a(balancer, release="v2"):
    start_on_a(balancer, release)
    balancer.hold("a", None, f"x:{release}")


@pytest.mark.parametrize(
    ("before", "on_peer", "after", "releases"),
    [(60, 0, 60, []), (8, 0, 12, []), (200, 0, 200, []), (20, 0, 200, ["v2"]), (40, 40, 50, ["v2"])],
)
def test_an_ejection_stops_a_release_only_if_the_host_has_got_worse(before, on_peer, after, releases):
    balancer = Balancer(3)
    traffic(balancer, a=before, b=on_peer)
    deploy_on_a(balancer)
    traffic(balancer, a=after, b=on_peer)
    eject(balancer, "a")
    assert stopped(balancer) == releases
    traffic(balancer, b=on_peer)
    assert stopped(balancer) == releases


def test_a_host_that_hung_before_its_deploy_counts_only_once_it_is_down():
    balancer = Balancer(3)
    eject(balancer, "a")
    traffic(balancer, b=0)
    for _ in range(2):  # repeating the deploy changes nothing
        deploy_on_a(balancer)
    eject(balancer, "a")
    assert stopped(balancer) == []
    balancer.show("a", DOWN)
    assert stopped(balancer) == ["v2"]


@pytest.mark.parametrize("release", ["v2", "v3"])
def test_a_fix_that_does_not_work_is_stopped_on_the_host_of_the_bad_release(release):
    balancer = Balancer(3)
    for name in ("v2", release):
        deploy_on_a(balancer, name)
        traffic(balancer, a=200, b=0)
        eject(balancer, "a")
        assert stopped(balancer) == [name]


@pytest.mark.parametrize("tags", [WEB, V1])
def test_a_total_outage_stops_no_release_until_another_release_serves_again(tags):
    balancer = Balancer(0, dict.fromkeys("ab", tags))
    traffic(balancer, a=200, b=200)
    deploy_on_a(balancer)
    traffic(balancer, a=200, b=200)
    assert balancer.turn("b", DEPLOY).verdict is Verdict.YES
    balancer.hold("b", Phase.DRAINING, DEPLOY)
    assert stopped(balancer) == []
    balancer.hold("b", None, DEPLOY)
    traffic(balancer, a=60, b=0)
    assert stopped(balancer) == ["v2"]


@pytest.mark.parametrize(("errors", "releases"), [(200, ["v2"]), (20, [])])
def test_an_outage_that_has_ended_excuses_nothing_but_occasional_errors_do(errors, releases):
    balancer = Balancer(3)
    traffic(balancer, a=errors, b=0)
    deploy_on_a(balancer)
    serve_for(balancer, PROVING_TIME)
    traffic(balancer, a=errors, b=0)
    eject(balancer, "a")
    assert stopped(balancer) == releases


def test_a_deploy_that_never_ran_does_not_excuse_the_running_release():
    balancer = Balancer(1)
    deploy_on_a(balancer)
    traffic(balancer, a=200)
    balancer.turn("a", "x:v3")
    balancer.hold("a", None, "x:v3")
    assert stopped(balancer) == ["v2"]
    deploy_on_a(balancer)
    traffic(balancer, a=200)
    assert stopped(balancer) == ["v2"]


def test_the_errors_of_an_ejected_peer_do_not_excuse_a_release():
    balancer = Balancer(3, {"a": V2})
    traffic(balancer, a=80, b=0, c=200)
    eject(balancer, "c")
    assert stopped(balancer) == ["v2"]


@pytest.mark.parametrize(
    ("before", "after", "verdict"),
    [(60, 60, Verdict.WITHHELD), (0, 60, Verdict.UNHEALTHY), (60, 200, Verdict.UNHEALTHY)],
)
def test_an_ejection_for_old_errors_does_not_fail_a_deploy(before, after, verdict):
    balancer = Balancer(3)
    traffic(balancer, a=before, b=0)
    start_on_a(balancer, "v2")
    balancer.serve("a", 200, after)
    eject(balancer, "a")
    assert balancer.ask("a", Question.USE, DEPLOY).verdict is verdict


def test_the_first_poll_of_a_deploy_already_excuses_old_errors():
    balancer = Balancer(3)
    traffic(balancer, a=60, b=0)
    start_on_a(balancer, "v2", polled_views=())
    balancer.show("a", UP)
    balancer.serve("a", 200, 60)
    eject(balancer, "a")
    assert balancer.ask("a", Question.USE, DEPLOY).verdict is Verdict.PENDING


@pytest.mark.parametrize(
    ("view", "hold", "limit"), [(DOWN, None, 1), (DOWN, Kind.DRAIN, 1), (DOWN, Kind.DEPLOY, 2), (UP, None, 2)]
)
def test_a_failed_member_raises_the_deploy_limit_only_while_it_serves_or_deploys(view, hold, limit):
    balancer = Balancer(8)
    if hold:
        balancer.hold("h", Phase.RUNNING, kind=hold)
    balancer.fail("h")
    balancer.show("h", view)
    assert len(balancer.decisions.plan.servers) == 8
    assert balancer.snapshot().backend("web").limit == limit


def test_the_errors_of_a_host_whose_agent_is_gone_stop_no_release():
    balancer = Balancer(3, {"a": V2})
    traffic(balancer, a=200, b=0)
    balancer.fail("a")
    assert stopped(balancer) == []


def test_dead_hosts_of_an_older_release_are_not_a_shared_outage():
    balancer = Balancer(0, {"a": V2, "b": V2, "c": V1})
    balancer.fail("c")
    for name in "ac":
        balancer.show(name, DOWN)
    assert stopped(balancer) == ["v2"]


def test_two_stray_errors_on_a_quiet_host_are_not_an_old_outage():
    balancer = Balancer(2)
    balancer.serve("a", 2, 2)
    balancer.serve("b", 2)
    deploy_on_a(balancer)
    traffic(balancer, a=200, b=0)
    assert stopped(balancer) == ["v2"]


def test_report_tells_an_ejection_from_a_failed_health_check():
    balancer = Balancer(3)
    eject(balancer, "a")
    balancer.show("b", DOWN)
    assert [balancer.ask(name, Question.USE).fails_requests for name in "ab"] == [True, False]
