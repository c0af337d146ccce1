"""Which servers stay drained because the requests of their backend can wait."""

import pytest

from gossip.drain.holds import FALLBACK_CLAIM, Kind, Phase
from gossip.serf.tags import SUPERVISED
from gossip.wire.serf_messages import LeaveIntent
from lb.policy.last_servers import MAX_DEFAULT_DRAIN_TIME
from lb.policy.rotation import Cause
from tests.unit.lb.policy import harness
from tests.unit.lb.policy.harness import held
from tests.unit.lb.queries.harness import DOWN, WEB, Balancer

WAIT = 10.0
A = ("a", "web", "")


def site(count=1, **settings):
    return Balancer(count, waits={"web": WAIT}, **settings)


def test_a_leaving_last_server_stays_drained_for_its_whole_drain():
    lb = harness.Balancer("web-1")
    lb.waits = {"web": WAIT}
    lb.observe("web-1", harness.LEAVING)
    lb.advance(10 * WAIT)
    assert lb.draining == {"web-1"}


@pytest.mark.parametrize("tags", [{"svc.web": "80"}, held(Phase.FAILED, claim=FALLBACK_CLAIM)])
def test_an_unverified_server_is_neither_a_last_server_nor_a_fallback(tags):
    lb = site()
    lb.retag("a", tags)
    assert not lb.decisions.draining
    lb.exclude(Cause.UNVERIFIED, A)
    assert lb.decisions.draining == {A: Cause.UNVERIFIED}


def test_the_snapshot_says_whether_an_unverified_server_has_another_cause():
    lb = site(2)
    lb.exclude(Cause.UNVERIFIED, A)
    assert not lb.decisions.snapshot.has_other_cause(A, Cause.UNVERIFIED)
    lb.exclude(Cause.OPERATOR_DRAIN, "a")
    assert lb.decisions.snapshot.has_other_cause(A, Cause.UNVERIFIED)


def test_the_only_host_is_drained_for_a_deploy_for_half_of_the_wait():
    lb = site()
    lb.retag("a", held(Phase.DRAINING))
    assert lb.decisions.draining == {A: Cause.DEPLOY}
    lb.retag("a", held(Phase.RUNNING, keeps_serving=True))
    lb.wait(WAIT / 2 - 0.1)
    assert lb.decisions.draining == {A: Cause.DEPLOY}
    lb.wait(0.2)
    assert lb.decisions.last_servers == {A}


@pytest.mark.parametrize(
    "tags", [held(Phase.FAILED, keeps_serving=True), held(Phase.DRAINING, kind=Kind.DRAIN)]
)
def test_requests_do_not_wait_for_a_hold_that_only_an_operator_ends(tags):
    lb = site()
    lb.retag("a", tags)
    assert lb.decisions.last_servers == {A}


def test_two_hosts_are_not_both_drained_for_their_deploys():
    lb = site(2)
    lb.show("b", DOWN)
    for name in "ab":
        lb.retag(name, held(Phase.DRAINING))
    assert lb.decisions.last_servers == {A}


@pytest.mark.parametrize("waits", ["web", "api"])
def test_a_leaving_server_is_closed_to_sticky_clients_whether_or_not_requests_can_wait(waits):
    lb = Balancer(3, waits={waits: WAIT})
    lb.rig.say(LeaveIntent(5, "a"))
    lb.exclude(Cause.OPERATOR_DRAIN, "b")
    assert [server.member for server in lb.decisions.held(lb.now).leaving] == ["a"]


@pytest.mark.parametrize(
    ("tags", "backend", "is_drained"),
    [({SUPERVISED: "1"}, "web", True), ({}, "web", False), ({SUPERVISED: "1"}, "api", False)],
)
def test_by_default_requests_wait_briefly_for_a_last_server_that_stops_with_its_agent(
    tags, backend, is_drained
):
    lb = Balancer(0, hosts={"a": WEB | tags}, waiting_by_default=frozenset([backend]))
    lb.exclude(Cause.OPERATOR_DRAIN, "a")
    assert lb.decisions.last_servers == {A}
    lb.rig.say(LeaveIntent(5, "a"))
    lb.decide()
    lb.wait(MAX_DEFAULT_DRAIN_TIME - 0.1)
    assert (A in lb.decisions.draining) is is_drained
    lb.wait(0.2)
    assert lb.decisions.last_servers == {A}
