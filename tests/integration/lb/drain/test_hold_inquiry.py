"""What a member is told about the use of its servers follows from the plan and from HAProxy's statistics."""

import random

import pytest

from gossip.drain.protocol import HELD, NOT_MINE, UNUSED, USED
from gossip.serf.config import SerfConfig
from gossip.serf.effects import MemberJoined, MemberUpdated
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.node import LocalMember, SerfNode
from gossip.serf.tags import encode_tags
from gossip.swim.config import SwimConfig
from gossip.wire.messages import Alive
from lb.drain.ready_query import judge
from lb.haproxy.api.statistics import ServerStatistics
from lb.haproxy.config.parser import ServerName
from lb.policy.plan import PlanConfig
from lb.policy.reconciler import Reconciler
from lb.policy.server_set import ServerSet, SettleConfig
from tests.unit.serf.harness import Rig

UP = ServerStatistics("UP", 0, check="L4OK")
ROWS = {ServerName("web", "a"): UP, ServerName("api", "a"): UP, ServerName("web", "b"): UP}


def member(name, **tags):
    alive = Alive(1, name, bytes((10, 0, 0, 9 + ord(name))), 7946, encode_tags(tags), (1, 5, 2, 2, 5, 4))
    return SerfMember(alive, MemberStatus.ALIVE, 1, 0.0)


@pytest.fixture
def decisions():
    """A balancer with the services web and api of `a`, and web of `b`."""
    me = LocalMember("lb", bytes((10, 0, 0, 1)), 7946, {})
    found = Reconciler(ServerSet(SettleConfig()), PlanConfig(backends=("web", "api")), lambda _: None)
    found.begin(SerfNode(SerfConfig(swim=SwimConfig.lan()), me, rng=random.Random(1), now=0.0), 0.0)
    found.observe([MemberJoined(member("a", **{"svc.web": "1", "svc.api": "2"}))], 5.0)
    found.observe([MemberJoined(member("b", **{"svc.web": "1"}))], 5.0)
    found.handle_timeout({}, 5.0)
    return found


@pytest.mark.parametrize("payload", [b"web", b"web api", b"*"])
def test_a_host_is_used_when_haproxy_calls_all_its_servers_up(decisions, payload):
    assert judge("a", payload, decisions, ROWS) == USED


@pytest.mark.parametrize(
    ("row", "words"),
    [
        (None, b"haproxy does not have it yet"),
        (ServerStatistics("DOWN", 0, check="L7STS", error="code 503"), b"haproxy calls it DOWN, code 503"),
        (ServerStatistics("DRAIN", 0, check="L4OK"), b"haproxy calls it DRAIN, L4OK"),
        (ServerStatistics("UP", 0, check="INI"), b"haproxy calls it UP, INI"),
    ],
)  # fmt: skip
def test_a_server_that_haproxy_does_not_use_yet_is_named_with_its_check(decisions, row, words):
    rows = {name: each for name, each in (ROWS | {ServerName("api", "a"): row}).items() if each}
    assert judge("a", b"*", decisions, rows) == UNUSED + b": " + words
    assert judge("a", b"web", decisions, rows) == USED


def test_a_service_that_is_not_back_yet_is_unused(decisions):
    decisions.observe([MemberUpdated(member("a", **{"out.web": "1", "svc.api": "2"}))], 6.0)
    decisions.handle_timeout({("b", "web", ""): UP.health}, 6.0)
    assert judge("a", b"web", decisions, ROWS) == UNUSED + b": its member is leaving"
    assert judge("a", b"api", decisions, ROWS) == USED


def test_a_persons_drain_outlasts_a_deploy(decisions):
    decisions.drained = {"a": 1}
    decisions.handle_timeout({("b", "web", ""): UP.health}, 20.0)
    assert judge("a", b"web", decisions, ROWS).startswith(HELD)


def test_who_has_no_server_hears_why(decisions):
    assert judge("a", b"db", decisions, ROWS) == NOT_MINE
    assert judge("c", b"web", decisions, ROWS) == UNUSED + b": it is not in the file yet"
    assert judge("b", b"*", decisions, ROWS) == USED


def test_a_host_whose_servers_are_all_other_balancers_is_not_waited_for():
    rig = Rig(members=("a",))
    decisions = Reconciler(ServerSet(SettleConfig()), PlanConfig(), lambda _: None)
    decisions.begin(rig.node, rig.now)
    rig.retag("a", 2, role="shop", port="80")
    assert judge("a", b"*", decisions, {}) == NOT_MINE
    for number, tags in enumerate(({"port": "80"}, {"port": "a typo"}), 3):
        rig.retag("a", number, role="backend", **tags)
        assert judge("a", b"*", decisions, {}).startswith(UNUSED)


@pytest.mark.parametrize("status", ["MAINT", "DRAIN"])
def test_what_a_person_keeps_out_at_haproxy_ends_the_wait(decisions, status):
    rows = ROWS | {ServerName("web", "a"): ServerStatistics(status, 0)}
    assert judge("a", b"web", decisions, rows).startswith(UNUSED)
    assert (
        judge("a", b"web", decisions, rows, is_late=True) == HELD + b": haproxy calls it " + status.encode()
    )


@pytest.mark.parametrize(
    ("options", "reason"), [({"weight": 0}, b"weight 0"), ({"is_backup": True}, b"backup, not in use")]
)
def test_a_healthy_server_that_gets_no_requests_ends_the_wait_with_the_reason(decisions, options, reason):
    rows = ROWS | {ServerName("web", "a"): ServerStatistics("UP", 0, check="L4OK", **options)}
    assert judge("a", b"*", decisions, rows) == HELD + b": web/a is healthy: " + reason
    rows[ServerName("api", "a")] = ServerStatistics("DOWN", 0)
    assert judge("a", b"*", decisions, rows).startswith(UNUSED)
