"""During the soak of a new container, the old container's sticky clients are moved to the release."""

import pytest

from gossip.drain import hold_query
from gossip.drain.comparison import Attempts
from gossip.drain.hold_query import Counters, HoldRequest, Question, Replacement, tags_digest
from gossip.drain.holds import Kind, Phase
from lb.policy.rotation import Cause
from lb.policy.view import AttemptCounters, ServerName
from lb.queries.open_queries import OUTDATED_TIME
from lb.queries.replacement import BASELINE_WINDOW, CLIENTS_STAY
from tests.unit.lb.queries.harness import DOWN, UP, Balancer

OLD = ("a", "web", "")
STEP = Replacement(old=("a",), accepted=("c",))
STREAM = {"requests": 1, "responses": 1, "attempts": AttemptCounters(started=1)}


def soak(balancer, step=STEP, **fields):
    """Return the report for the new container d, after a fresh health check."""
    fields["tags"] = tags_digest(balancer.tags("d"))
    balancer.ask("d", Question.USE, **fields)
    balancer.wait(3)
    return balancer.ask("d", Question.USE, replacement=step, **fields)


@pytest.fixture
def sticky():
    balancer = Balancer(4)
    balancer.decisions.sticky_backends = frozenset({"web"})
    return balancer


def test_old_container_without_sticky_clients_keeps_serving_as_a_peer():
    balancer = Balancer(4)
    assert not soak(balancer).is_sticky
    for name in "abcd":
        balancer.serve(name, 10, errors=name == "c")
    assert soak(balancer).counters["web"].peer_responses >= 20
    assert not balancer.queries.outdated(balancer.now)


def test_release_is_judged_as_a_whole_beside_the_other_old_containers(sticky):
    sticky.serve("a", 30)
    assert soak(sticky).is_sticky
    for name in "abcd":
        sticky.serve(name, 10, errors=4 * (name == "c"))
    report = sticky.ask("d", Question.USE, replacement=STEP)
    assert report.counters == {"web": Counters(20, 4, 10, 0, before=Attempts(30))}


def test_outdated_server_is_closed_to_sticky_clients(sticky):
    soak(sticky)
    sticky.exclude(Cause.OUTDATED, *sticky.queries.outdated(sticky.now))
    assert [server.key for server in sticky.decisions.held(sticky.now).servers] == [OLD]


@pytest.mark.parametrize(
    "event",
    [
        lambda balancer: balancer.wait(OUTDATED_TIME),
        lambda balancer: balancer.fail("d"),
        lambda balancer: balancer.hold("d", Phase.DRAINING, kind=Kind.DRAIN),
        lambda balancer: (balancer.show("d", DOWN), soak(balancer)),
    ],
    ids=["soak killed", "agent failed", "drained", "down"],
)
def test_old_container_returns_when_its_replacement_is_lost(sticky, event):
    soak(sticky)
    assert sticky.queries.outdated(sticky.now) == {OLD}
    event(sticky)
    assert not sticky.queries.outdated(sticky.now)


@pytest.mark.parametrize(
    ("recent", "expected"), [((0, 0), Attempts(100)), ((8, 0), Attempts(108)), ((8, 2), Attempts(8, 2))]
)
def test_baseline_shows_a_recent_fault_and_otherwise_the_whole_past(sticky, recent, expected):
    sticky.serve("a", 100)
    sticky.wait(BASELINE_WINDOW)
    sticky.serve("a", *recent)
    report = soak(sticky)
    assert (report.counters["web"].before, report.has_clients) == (expected, any(recent))


def test_clients_that_have_already_moved_to_the_release_are_awaited_too(sticky):
    sticky.serve("c", 1)
    assert soak(sticky).has_clients


def test_labelled_container_is_named_by_its_endpoint():
    balancer = Balancer(1, {"d": {"svc.web": "80 81"}})
    balancer.decisions.sticky_backends = frozenset({"web"})
    for name in ("a", "d", "d:81"):
        balancer.show(name, UP)
    soak(balancer, Replacement(old=("web=80",)), targets=("web=81",))
    assert balancer.queries.outdated(balancer.now) == {("d", "web", "")}


def test_query_of_a_large_service_names_the_oldest_containers_that_fit():
    accepted = tuple(f"{number:012}" for number in range(100))
    payload = hold_query.encode(HoldRequest(Question.USE, "x", (), replacement=Replacement(("a",), accepted)))
    step = hold_query.decode(payload, HoldRequest).replacement
    assert len(payload) <= hold_query.MAX_PAYLOAD
    assert (step.old, step.accepted[:30]) == (("a",), accepted[:30])


@pytest.mark.parametrize("fields", [STREAM, {"old_requests": 1}], ids=["stream", "from before a reload"])
def test_clients_stay_with_a_warning_until_a_lasting_connection_ends(sticky, fields):
    sticky.show("a", UP, **fields)
    assert soak(sticky).warning == CLIENTS_STAY
    assert not sticky.queries.outdated(sticky.now)
    sticky.show("a", UP)
    assert not soak(sticky).warning
    assert sticky.queries.outdated(sticky.now) == {OLD}


def test_clients_of_a_busy_server_move_and_do_not_return_when_a_download_begins(sticky):
    sticky.show("a", UP, requests=1, attempts=AttemptCounters(started=1))
    soak(sticky)
    sticky.show("a", UP, **STREAM)
    soak(sticky)
    assert sticky.queries.outdated(sticky.now) == {OLD}


def test_old_container_that_the_proxy_lacks_is_outdated(sticky):
    del sticky.views[ServerName("web", "a")]
    soak(sticky)
    assert sticky.queries.outdated(sticky.now) == {OLD}
