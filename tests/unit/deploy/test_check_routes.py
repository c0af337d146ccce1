"""``--check`` takes its headers and its routes from the load balancers."""

import pytest

from gossip.deploy.deploy import deploy
from gossip.deploy.host import ProbeResult
from gossip.deploy.manual import undrain
from gossip.deploy.skips import SkipReason, Skips
from gossip.drain.hold_query import MAX_ROUTES, PathRoute, Question, Report, Verdict
from tests.unit.deploy.virtual_host import WEB, VirtualHost

ROUTES = (
    PathRoute("/static/own", is_own=True),
    PathRoute("/static", is_own=False),
    PathRoute("/%C3%A9", is_own=False),
)


@pytest.mark.parametrize(
    ("path", "reason"),
    [
        ("/static", SkipReason.ROUTE),
        ("/static/a.js?v=1", SkipReason.ROUTE),
        ("/%c3%a9/a.js", SkipReason.ROUTE),
        ("/statics/a.js", None),
        ("/static/own/a.js", None),
        ("/a.js?/static", None),
        ("/app.1.js", SkipReason.FLAG),
        ("/%C3%BC/a.js", SkipReason.FLAG),
        ("/x/app.1.js", None),
    ],
)
def test_routes_match_whole_segments_and_a_flag_matches_any_start(path, reason):
    assert Skips(("/app.", "/ü"), ROUTES).reason(path) is reason


def test_relative_link_of_a_page_behind_a_stripped_prefix_is_not_skipped():
    skips = Skips(routes=(PathRoute("/git", is_own=True), PathRoute("", is_own=False)))
    assert (skips.reason("/a.js"), skips.reason("/a.js", "/")) == (SkipReason.ROUTE, None)
    assert skips.reason("/a.js", "/git/") is SkipReason.ROUTE


class Host(VirtualHost):
    def __init__(self, tags=WEB):
        super().__init__(tags)
        self.skips, self.results = {}, {}  # by check

    async def probe(self, endpoint, check, headers, wait, scope, skips):
        self.skips[check] = skips
        return self.results.get(check) or await super().probe(endpoint, check, headers, wait, scope, skips)

    def route(self, routes_by_host, name="lb"):
        def report(asked):
            request = self.requests[-1]
            routes = routes_by_host.get(request.host, ()) if asked == name else ()
            return Report(
                Verdict.YES, routes=routes[request.first_route :][:MAX_ROUTES], route_count=len(routes)
            )

        self.reports[Question.SERVERS] = report


@pytest.mark.parametrize("tags", [WEB, WEB | {"note": "x" * 480}], ids=["hold", "no room for a hold"])
def test_each_check_gets_all_routes_for_its_host_from_the_load_balancer_that_has_routes(tags):
    many = tuple(PathRoute(f"/service-{n}", is_own=False) for n in range(1000))
    host = Host(tags)
    host.add_balancer("lb-2")
    host.route({"": many, "shop": ROUTES}, "lb-2")
    host.run(deploy, check=("/", "http://shop/", "http://other/"), check_ignore=("/a",))
    assert [each.routes for each in host.skips.values()] == [many, ROUTES, ()]
    assert {each.prefixes for each in host.skips.values()} == {("/a",)}


def test_routes_after_a_route_that_fits_in_no_report_are_not_used():
    host = Host()
    host.route({"": (ROUTES[2], PathRoute("/static/" + "x" * 1000, is_own=True), ROUTES[1])})
    host.run(deploy, check=("/",))
    assert host.skips["/"].routes == (ROUTES[2],)


def test_rejection_names_the_flags_that_all_pages_need():
    host = Host()
    host.results = {
        "/": ProbeResult("a", ignorable=("/a", "/b")),
        "/x": ProbeResult("b", ignorable=("/b", "/$c")),
    }
    message = host.run(deploy, check=("/", "/ok", "/x"), up_timeout=0).message
    assert "add --check-ignore /a --check-ignore /b --check-ignore '/$c' only if" in message
    host.results["/x"] = ProbeResult("returns 500")
    assert "--check-ignore" not in host.run(deploy, check=("/", "/x"), up_timeout=0, hold_id="y").message


def test_tcp_service_gets_only_a_connection():
    host = VirtualHost(WEB | {"svc.db": "3306"})
    host.reports["db"] = Report(Verdict.YES, is_tcp=True)
    host.run(deploy, check=("/", "http://shop/"))
    assert [check for (_, port), check, _ in host.probes if port == 3306] == [""]
    assert "turn: --check is not sent to db: in TCP mode, an accepted connection is enough" in host.lines


def test_undrain_sends_the_first_headers_that_a_load_balancer_reports():
    host, headers = VirtualHost(), (("Host", "shop"),)
    host.add_balancer("lb-2")
    host.reports[Question.SERVERS] = lambda name: Report(
        Verdict.YES, check_headers=headers * (name == "lb-2")
    )
    host.run(undrain, check=("/",))
    assert host.probes == [(("10.0.0.1", 80), "/", {"Host": "shop"})]
