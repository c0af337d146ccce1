"""When a server counts as drained, for a deploy and for a member that leaves."""

import pytest
from msgspec.structs import replace

from gossip.drain import hold_query, protocol
from gossip.drain.hold_query import HoldRequest, Question, Verdict
from gossip.drain.holds import Kind, Phase, Target
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.queries import IncomingQuery
from gossip.wire.messages import Alive
from gossip.wire.serf_messages import LeaveIntent
from lb.policy.view import AttemptCounters, ServerName, Traffic
from lb.queries import open_queries
from lb.queries.drain_progress import IDLE_POLLS, TOO_FEW
from lb.queries.leaves import REPLACEMENT_TIME, SUCCESSOR_TIME
from lb.queries.open_queries import FAST_INTERVAL, FAST_PERIOD, MARGIN, MAX_WAIT, SLOW_INTERVAL, is_from
from tests.unit.lb.queries.harness import DOWN, DRAINED, MAINTENANCE, UP, WEB, Balancer

SEVERAL = {"svc.web": "80 82", "svc.api": "81"}


def draining(count=2, phase=Phase.DRAINING, **settings):
    balancer = Balancer(count, **settings)
    balancer.hold("a", phase)
    return balancer


def test_a_server_is_drained_only_after_several_polls_in_a_row_without_a_request():
    balancer, verdicts = draining(), []
    for requests in (0, 0, 1, 0, 0, 0):
        balancer.show("a", MAINTENANCE, requests=requests)
        verdicts.append(balancer.ask("a", Question.DRAIN).verdict)
    assert verdicts == [Verdict.BUSY] * 5 + [Verdict.YES]


@pytest.mark.parametrize(
    ("view", "verdict", "requests", "noun"),
    [
        (UP, Verdict.PENDING, 0, "request"),
        (replace(UP, traffic=Traffic.STANDBY), Verdict.PENDING, 0, "request"),
        (replace(MAINTENANCE, old_requests=4), Verdict.BUSY, 4, "request"),
        (replace(MAINTENANCE, requests=3, old_requests=4), Verdict.BUSY, 7, "request"),
        (replace(MAINTENANCE, requests=1, responses=None), Verdict.BUSY, 1, "connection"),
        (replace(MAINTENANCE, requests=1, has_upgrades=True), Verdict.BUSY, 1, "request or WebSocket"),
        (replace(DRAINED, is_disabling=True), Verdict.BUSY, 0, "request"),
        (DOWN, Verdict.YES, 0, "request"),
    ],
)
def test_a_drain_waits_for_everything_that_can_still_reach_the_server(view, verdict, requests, noun):
    balancer = draining()
    balancer.show("a", view)
    report = balancer.drain("a")
    assert (report.verdict, report.requests, report.noun) == (verdict, requests, noun)


@pytest.mark.parametrize("responses", [0, None], ids=["http", "tcp"])
def test_a_deploy_waits_for_each_retry_of_a_refused_connection(responses):
    balancer = draining()
    for count in (1, 2):
        balancer.show("a", MAINTENANCE, responses=responses, attempts=AttemptCounters(count, retried=count))
        balancer.wait(1.0)
        assert balancer.drain("a").verdict is Verdict.BUSY
    balancer.show("a", MAINTENANCE, responses=responses, attempts=AttemptCounters(3, retried=2))
    balancer.wait(0.2)
    assert balancer.drain("a").verdict is Verdict.YES


@pytest.mark.parametrize(("kind", "retried"), [(Kind.DRAIN, "a"), (Kind.DEPLOY, "b")])
def test_a_retry_delays_neither_gossip_drain_nor_the_deploy_of_another_host(kind, retried):
    balancer = Balancer()
    balancer.hold("a", Phase.DRAINING, kind=kind)
    balancer.show("a", MAINTENANCE)
    balancer.show(retried, MAINTENANCE, attempts=AttemptCounters(1, retried=1))
    assert balancer.drain("a").verdict is Verdict.YES


def test_a_retry_does_not_delay_the_deploy_of_an_only_server():
    balancer = draining(1)
    balancer.show("a", UP, attempts=AttemptCounters(1, retried=1))
    assert balancer.drain("a").verdict is Verdict.ONLY


@pytest.mark.parametrize("field", ["requests", "old_requests"])
def test_a_drain_waits_for_the_requests_of_a_server_that_was_removed_during_a_partition(field):
    balancer = draining(3)
    balancer.show("a", DOWN)
    balancer.fail("a")
    balancer.wait(1.0)
    balancer.retag("a", balancer.tags("a"))
    assert "a" not in {server.member for server in balancer.decisions.plan.servers}
    balancer.show("a", MAINTENANCE, **{field: 2})
    report = balancer.drain("a")
    assert (report.verdict, report.requests) == (Verdict.BUSY, 2)
    balancer.show("a", MAINTENANCE)
    assert balancer.drain("a").verdict is Verdict.YES
    balancer.show("a", UP, requests=2)
    assert balancer.drain("a").verdict is Verdict.YES, "the operator's own server is not waited for"


def test_a_drain_waits_for_sticky_clients_until_the_server_is_in_maintenance():
    balancer, verdicts = draining(), []
    for responses in (10, 12, 13):
        balancer.show("a", DRAINED, requests=2, responses=responses, is_disabling=True)
        verdicts.append(balancer.drain("a").verdict)
    balancer.show("a", MAINTENANCE, responses=15)
    assert [*verdicts, balancer.drain("a").verdict] == [Verdict.BUSY] * 2 + [Verdict.PENDING, Verdict.YES]


def test_the_only_server_keeps_serving_but_a_last_healthy_server_is_needed():
    assert draining(1).drain("a").verdict is Verdict.ONLY
    balancer = draining()
    balancer.hold("b", Phase.WAITING)
    balancer.show("b", DOWN)
    report = balancer.drain("a")
    assert (report.verdict, report.reason, report.waiting) == (
        Verdict.NEEDED,
        "no other server of web is healthy",
        1,
    )
    assert draining(min_backends=2).drain("a").reason == TOO_FEW


@pytest.mark.parametrize(
    ("hosts", "target", "verdict"),
    [
        ({"b": WEB | {"weight": "0"}}, "web", Verdict.ONLY),
        ({"b": {"svc.api": "81"}}, "web", Verdict.ONLY),
        ({"a": {"svc.web": "80 81"}}, "web", Verdict.ONLY),
        ({"a": {"svc.web": "80 81"}}, "web=80", Verdict.NEEDED),
        ({"b": WEB}, "web", Verdict.NEEDED),
    ],
)
def test_a_last_server_waits_only_for_a_server_that_could_take_its_requests(hosts, target, verdict):
    balancer = Balancer(1, hosts, weight_tag="weight")
    balancer.views = dict.fromkeys(balancer.views, DOWN) | {ServerName("web", "a"): UP}
    balancer.hold("a", Phase.DRAINING, targets=(target,))
    assert balancer.drain("a", targets=(target,)).verdict is verdict


@pytest.mark.parametrize(("backend", "server"), [("web", "a"), ("web", "a:82"), ("api", "a")])
@pytest.mark.parametrize(
    "view",
    [UP, replace(MAINTENANCE, requests=1), replace(MAINTENANCE, is_disabling=True)],
    ids=["in rotation", "busy", "disabling"],
)
def test_any_server_of_a_host_that_is_in_use_restarts_the_count_of_idle_polls(backend, server, view):
    balancer = Balancer(0, dict.fromkeys("ab", SEVERAL))
    targets, idle, is_drained = ("web", "api"), [MAINTENANCE] * IDLE_POLLS, []
    balancer.hold("a", Phase.DRAINING, targets=targets)
    balancer.views |= {name: MAINTENANCE for name in balancer.views if name.server.startswith("a")}
    for shown in (*idle[1:], view, *idle):
        balancer.show(server, shown, backend)
        is_drained.append(balancer.ask("a", Question.DRAIN, targets=targets).verdict is Verdict.YES)
    assert is_drained.index(True) == len(is_drained) - 1


def test_a_failed_host_without_a_configured_server_still_counts_as_a_host_of_its_backend():
    balancer = draining(1, hosts={"b": {}})
    balancer.hold("b", Phase.FAILED)
    assert balancer.drain("a").verdict is Verdict.NEEDED
    balancer.fail("b")
    assert balancer.drain("a").verdict is Verdict.ONLY


@pytest.mark.parametrize(
    ("count", "others", "waits", "verdict"),
    [
        pytest.param(1, {}, "web", Verdict.ONLY, id="only host"),
        pytest.param(1, {"static": UP}, "web", Verdict.YES, id="server of the operator"),
        pytest.param(2, {"b": DOWN}, "web", Verdict.YES, id="second host"),
        pytest.param(1, {}, "api", Verdict.YES, id="no wait"),
    ],
)
def test_the_only_host_of_a_backend_that_waits_may_serve_again_during_its_deploy(
    count, others, waits, verdict
):
    balancer = draining(count, waits={waits: 10.0})
    for name, view in ({"a": MAINTENANCE} | others).items():
        balancer.show(name, view)
    assert balancer.drain("a").verdict is verdict


def test_a_running_deploy_is_confirmed_only_once_its_server_cannot_be_a_last_server():
    balancer = draining(1, Phase.RUNNING)
    assert balancer.drain("a").verdict is Verdict.PENDING
    balancer.show("a", MAINTENANCE)
    assert balancer.drain("a").verdict is Verdict.YES
    balancer.decisions.draining = {}
    balancer.decisions.begin(balancer.rig.node, balancer.now)  # publishes a new snapshot
    assert balancer.drain("a").verdict is Verdict.PENDING


def test_a_drain_says_why_the_load_balancer_cannot_confirm_it():
    balancer = draining()
    assert balancer.drain("a", blocker="frozen").reason == "frozen"
    balancer.views = None
    assert balancer.drain("a").reason == "the proxy does not respond"


def test_a_report_names_the_load_balancers_that_are_gone():
    balancer = draining(hosts={"lb-2": {protocol.TAG: "3"}})
    balancer.fail("lb-2")
    assert balancer.drain("a").gone_balancers == ("lb-2",)


def test_a_report_that_is_not_final_is_held_back_and_polls_slow_down():
    balancer = draining()
    request = HoldRequest(Question.DRAIN, "x", (Target("web"),), wait=1.5)
    balancer.send("a", hold_query.NAME, hold_query.encode(request))
    assert (balancer.poll(), balancer.queries.next_due) == ([], balancer.now + 1.5)
    assert balancer.queries.poll_interval(balancer.now) == FAST_INTERVAL
    assert balancer.queries.poll_interval(balancer.now + FAST_PERIOD) == SLOW_INTERVAL
    balancer.wait(1.5)
    assert (len(balancer.poll()), balancer.queries.is_empty) == (1, True)


def test_invalid_and_excess_queries_are_ignored(monkeypatch):
    monkeypatch.setattr(open_queries, "MAX_INQUIRIES", 1)
    balancer = Balancer()
    balancer.send("a", hold_query.NAME, b"{")
    balancer.send("a", "another query", b"")
    assert balancer.queries.is_empty
    for name in "ab":
        balancer.send(name, hold_query.NAME, hold_query.encode(HoldRequest(Question.SERVERS, "x", ())))
    assert len(balancer.poll()) == 1


# --- leaves


def leave(balancer, name):
    balancer.rig.say(LeaveIntent(round(balancer.now), name))
    balancer.decide()
    balancer.send(name, protocol.DRAIN, b"")


def test_a_leaving_member_is_answered_once_when_its_requests_have_finished():
    balancer = Balancer()
    leave(balancer, "a")
    balancer.show("a", DRAINED, old_requests=1)
    balancer.send("a", protocol.DRAIN, b"")
    assert balancer.poll(IDLE_POLLS) == []
    balancer.show("a", DRAINED)
    assert balancer.poll(IDLE_POLLS) == [protocol.DRAINED]


@pytest.mark.parametrize(("peer", "response"), [(UP, b"cut 7 covered"), (DOWN, b"cut 7")])
def test_a_leaving_member_hears_in_time_how_many_requests_are_left(peer, response):
    balancer = Balancer(2)
    leave(balancer, "a")
    balancer.show("b", peer)
    balancer.show("a", DRAINED, requests=3, old_requests=4)
    balancer.wait(MAX_WAIT - MARGIN)
    assert balancer.poll() == [response]


def test_a_member_without_servers_is_answered_at_once_even_without_the_proxy():
    balancer = Balancer(1, {"b": {}})
    balancer.send("b", protocol.DRAIN, b"")
    assert balancer.poll() == [protocol.NOT_MINE]
    balancer.send("b", protocol.DRAIN, b"")
    balancer.views = None
    assert balancer.poll() == [protocol.NOT_MINE]


def waits_for_a_replacement(balancer, name="a"):
    leave(balancer, name)
    assert balancer.poll(IDLE_POLLS) == []
    balancer.wait(SUCCESSOR_TIME)
    is_waiting = balancer.poll() != [protocol.LAST]
    balancer.wait(MAX_WAIT)
    assert balancer.poll() == [protocol.LAST] * is_waiting
    return is_waiting


@pytest.mark.parametrize(
    ("later", "waits"), [(0.1, True), (REPLACEMENT_TIME - 1, True), (REPLACEMENT_TIME, False)]
)
@pytest.mark.parametrize("event", ["another member left", "the load balancer restarted"])
def test_the_last_server_waits_only_if_another_one_may_be_about_to_return(event, later, waits):
    balancer = Balancer(1, {"b": {}})
    if event == "another member left":
        balancer.rig.retag("b", 9, **WEB)  # too briefly to be configured
        balancer.decisions.begin(balancer.rig.node, balancer.now)
        balancer.send("b", protocol.DRAIN, b"")
        assert balancer.poll() == [protocol.NOT_MINE]
        balancer.rig.retag("b", 10)
    else:
        balancer.restart()
    balancer.wait(later)
    assert waits_for_a_replacement(balancer) is waits


@pytest.mark.parametrize("tags", [WEB | {"weight": "0"}, {"svc.api": "81"}])
def test_a_leaving_last_server_does_not_wait_for_one_that_could_not_take_its_requests(tags):
    assert not waits_for_a_replacement(Balancer(1, {"b": tags}, weight_tag="weight"))


def test_the_last_server_still_waits_for_the_previous_one_when_it_asks_a_second_time():
    balancer = Balancer(2)
    leave(balancer, "b")
    balancer.show("b", DOWN)
    assert balancer.poll(IDLE_POLLS) == [protocol.DRAINED]
    balancer.rig.leave("b")
    assert waits_for_a_replacement(balancer)
    assert waits_for_a_replacement(balancer)


@pytest.mark.parametrize(
    ("other", "settings", "blocker", "response"),
    [
        (DOWN, {}, "", protocol.ALONE),
        (UP, {"min_backends": 2}, "", TOO_FEW.encode()),
        (UP, {}, "", b"it is not drained yet"),
        (UP, {}, "frozen", b"frozen"),
    ],
)
def test_a_deploy_of_version_2_hears_why_it_still_serves(other, settings, blocker, response):
    balancer = Balancer(2, **settings)
    balancer.show("b", other)
    balancer.retag("a", {"out.web": "80"})
    balancer.send("a", protocol.DRAIN, b"web")
    balancer.wait(MAX_WAIT)
    assert balancer.poll(blocker=blocker) == [protocol.SERVING + protocol.REASON_SEPARATOR + response]


def test_a_deploy_of_version_2_drains_one_service_while_the_only_server_of_another_keeps_serving():
    balancer = Balancer(2, {"a": WEB | {"svc.api": "81"}})
    balancer.restart()  # which makes only a leaving member wait
    balancer.retag("a", {"out.web": "80", "out.api": "81"})
    balancer.send("a", protocol.DRAIN, b"*")
    balancer.show("a", DRAINED, requests=2)
    balancer.wait(SUCCESSOR_TIME)
    assert balancer.poll(IDLE_POLLS) == []
    balancer.show("a", DRAINED)
    assert balancer.poll(IDLE_POLLS) == [protocol.LAST]


@pytest.mark.parametrize(
    ("addr", "port", "expected"),
    [
        (b"\x0a\x00\x00\x01", 7946, True),
        (bytes(10) + b"\xff\xff\x0a\x00\x00\x01", 7946, True),
        (b"\x0a\x00\x00\x02", 7946, False),
        (b"\x0a\x00\x00\x01", 7947, False),
        (b"", 7946, False),
    ],
)
def test_nobody_can_ask_for_another_member(addr, port, expected):
    member = SerfMember(Alive(1, "a", b"\x0a\x00\x00\x01", 7946, b"", b""), MemberStatus.LEAVING, 1, 0.0)
    query, balancer = IncomingQuery(1, 1, "lb-drain", b"", "a", addr, port, 0, 9.0), Balancer(1)
    balancer.queries.add(query, member, 0.0)
    assert is_from(member, query) is bool(balancer.queries.leaves) is expected
