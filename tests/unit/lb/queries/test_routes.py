"""A load balancer tells a deploy which Host to send, and which paths belong to other backends."""

from functools import partial

import pytest

from gossip.drain.hold_query import MAX_ROUTES, Question
from lb.haproxy.render.routes import parse_route_table
from lb.queries.open_queries import DrainQueries
from lb.site.backend_routes import backend_routes
from tests.unit.lb.queries.harness import UP, Balancer


def balancer_with(routes):
    balancer = Balancer()
    find_routes = partial(backend_routes, parse_route_table(routes))
    balancer.queries = DrainQueries(balancer.decisions, balancer.error_rates, balancer.now, None, find_routes)
    return balancer


@pytest.mark.parametrize(
    ("routes", "chosen", "sent", "paths"),
    [
        ({}, "", None, {}),
        ("*=web", "", None, {}),
        ("*=web,/static=api,/static/own=web", "", None, {"/static/own": True, "/static": False}),
        ("shop=web,shop/é=api,other/b=api", "", "shop", {"/%C3%A9": False}),
        ("shop=web,/static=api", "", "shop", {}),
        ("shop/git=web,*=api", "", "shop", {"/git": True, "": False}),
        ("shop/git=web", "", "shop", {}),
        ("shop=web,shop/docs=https://docs.example.com", "", "shop", {"/docs": False}),
        ("*.shop=web,*.shop/static=api", "", None, {"/static": False}),
        ("*=web,shop/static=api", "", None, {}),
        ("*=web,shop/static=api", "SHOP:8080", None, {"/static": False}),
        ("shop=web,shop/static=api,*=api", "localhost", "shop", {"/static": False}),
        ("*=api", "", None, {}),
    ],
)
def test_report_has_the_host_and_the_routes_that_visitors_of_the_backend_meet(routes, chosen, sent, paths):
    report = balancer_with(routes).ask("a", Question.SERVERS, host=chosen)
    assert (dict(report.check_headers).get("Host"), list(report.routes)) == (sent, list(paths.items()))


def test_host_of_the_health_check_takes_precedence():
    balancer = balancer_with("shop=web,www=web,www/static=api")
    balancer.show("a", UP, check_headers=(("host", "www"),))
    report = balancer.ask("a", Question.SERVERS)
    assert (report.check_headers, report.routes) == ((("host", "www"),), (("/static", False),))


def test_long_route_table_is_sent_in_parts():
    balancer, paths = balancer_with({"*": "web"} | {f"/{n:03}": "api" for n in range(100)}), []
    while (report := balancer.ask("a", Question.SERVERS, first_route=len(paths))).routes:
        assert (report.route_count, len(report.routes) <= MAX_ROUTES) == (100, True)
        paths += (route.path for route in report.routes)
    assert paths == [f"/{n:03}" for n in range(100)]


def test_mode_of_a_backend_without_a_server_is_unknown():
    balancer = Balancer()
    reports = [balancer.ask("a", Question.SERVERS, targets=(name,)) for name in ("web", "api")]
    assert [report.is_mode_unknown for report in reports] == [False, True]
