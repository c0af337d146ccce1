"""A load balancer reports the 4xx of a host and of its peers."""

from gossip.drain.hold_query import Balancing, ClientErrors, Question
from lb.policy.view import AttemptCounters
from tests.unit.lb.queries.harness import DOWN, UP, Balancer


def test_report_has_the_4xx_the_share_of_the_weights_and_the_affinity():
    balancer = Balancer(3)
    assert balancer.ask("a", Question.USE).client_errors == (ClientErrors(0, 0, 333, Balancing.REQUESTS),)
    balancer.show(
        "a", UP, responses=90, client_errors=90, attempts=AttemptCounters(90, declined=90), weight=10
    )
    balancer.show("b", UP, responses=90, client_errors=2, attempts=AttemptCounters(90, declined=2), weight=90)
    balancer.show("c", UP, weight=100, is_backup=True)
    balancer.decisions.sticky_backends = frozenset({"web"})
    report = balancer.ask("a", Question.USE)
    assert report.client_errors == (ClientErrors(90, 2, 100, Balancing.CLIENTS),)
    assert report.counters["web"].errors == 0


def test_share_leaves_out_a_server_that_is_down_and_the_report_names_a_page_cookie():
    balancer = Balancer(3, page_backends=frozenset({"web"}))
    balancer.show("c", DOWN)
    assert balancer.ask("a", Question.USE).client_errors == (ClientErrors(0, 0, 500, Balancing.PAGES),)
