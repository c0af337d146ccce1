"""A change of the derived headers never makes working servers fail their health check."""

import pytest

from lb.haproxy.config.proxy import CheckRequest
from lb.haproxy.render.backend_settings import HTTPS_HEADER, BackendSettings
from lb.haproxy.render.check_headers import keep_working_headers
from lb.haproxy.render.routes import routed_hosts
from tests.unit.lb.render.backend_harness import generated

OLD, NEW = "shop.example", "admin.example"
WANTED = BackendSettings(health_check="GET /up", health_check_host=NEW, health_check_https=True)
PREVIOUS = CheckRequest("GET", "/up", (("Host", OLD), HTTPS_HEADER))


@pytest.mark.parametrize(
    ("passing", "routes", "host"),
    [
        ({OLD: 2, NEW: 0}, (NEW,), OLD),
        ({OLD: 2, NEW: 1}, (OLD, NEW), OLD),
        ({OLD: 2, NEW: 2}, (OLD, NEW), NEW),
        ({OLD: 0, NEW: 1}, (OLD, NEW), NEW),
        ({}, (OLD, NEW), OLD),
        ({}, ("*.example", NEW), OLD),
        ({}, (), OLD),
        ({}, (NEW,), NEW),
    ],
)
def test_the_host_changes_only_if_no_server_is_lost(passing: dict, routes: tuple, host: str) -> None:
    hosts = routed_hosts(dict.fromkeys(routes, "web"), "web")
    kept = keep_working_headers(BackendSettings(), WANTED, PREVIOUS, hosts, lambda r: passing.get(r.host, 0))
    assert kept.health_check_host == host


@pytest.mark.parametrize(("with_https", "without", "is_sent"), [(0, 2, False), (1, 2, True), (0, 0, False)])
def test_https_is_announced_once_a_server_accepts_it(with_https: int, without: int, is_sent: bool) -> None:
    def count(request: CheckRequest) -> int:
        return with_https if HTTPS_HEADER in request.headers else without

    previous = CheckRequest("GET", "/up", (("Host", NEW),))
    assert (
        keep_working_headers(BackendSettings(), WANTED, previous, {NEW}, count).health_check_https is is_sent
    )


def test_headers_that_the_operator_set_are_used_as_written() -> None:
    previous = CheckRequest("GET", "/up")
    assert keep_working_headers(WANTED, WANTED, previous, {"*"}, lambda r: int(r == previous)) == WANTED


def test_a_check_without_a_host_gets_none_while_no_server_can_be_asked() -> None:
    kept = keep_working_headers(BackendSettings(), WANTED, CheckRequest("GET", "/up"), {NEW}, lambda _: 0)
    assert (kept.health_check_host, kept.health_check_https) == (None, False)


def test_unchanged_headers_stay_while_no_server_passes() -> None:
    assert keep_working_headers(BackendSettings(), WANTED, WANTED.check_request, {NEW}, lambda _: 0) == WANTED


def test_servers_are_asked_with_the_method_and_path_of_the_check() -> None:
    assert WANTED.check_request == CheckRequest("GET", "/up", (("Host", NEW), ("X-Forwarded-Proto", "https")))


@pytest.mark.parametrize(
    ("headers", "rules"),
    [
        ({}, []),
        ({"health_check_https": True}, ["http-check send hdr X-Forwarded-Proto https"]),
        ({"health_check_host": OLD}, ["http-check send ver HTTP/1.1 hdr Host shop.example"]),
    ],
)
def test_check_uses_http_1_1_only_with_a_host(headers: dict, rules: list) -> None:
    lines = generated({"health_check": "/up", **headers}).proxies["api"].effective_lines
    assert [line.directive for line in lines if line.words[0] == "http-check"] == rules
