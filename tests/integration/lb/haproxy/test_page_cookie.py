"""What a real HAProxy does with `page_cookie`."""

from collections import Counter

import pytest

from lb.haproxy.backend.waiting.passes import SERVER_ID
from lb.haproxy.config.parser import WAIT_NAME
from tests.integration.lb.haproxy.waiting_site import WaitingSite

pytestmark = pytest.mark.haproxy

PAGE = {"Accept": "application/xhtml+xml,text/html;q=0.9,*/*;q=0.8"}
ATTRIBUTES = "Path=/; HttpOnly; SameSite=Lax"


@pytest.fixture(scope="module", params=["", "5m"], ids=["plain", "waiting"])
def site(request, tmp_path_factory):
    with WaitingSite(tmp_path_factory.mktemp("p"), "generated") as site:
        site.start(wait=request.param, servers=("a", "b"), page_cookie="p")
        yield site


def get(site, method="GET", **headers):
    """Return the server that has responded, and the page cookies that were set."""
    reply = site.send(method, headers={"Reply-Header": "Cache-Control: max-age=9", **headers}).result()
    assert [value for name, value in reply.headers if name == "cache-control"] == ["max-age=9"]
    [server] = (name for name, each in site.applications.items() if b'"port": %d' % each.port in reply.body)
    return server, {value for name, value in reply.headers if name == "set-cookie"}


@pytest.mark.parametrize("method", ["GET", "POST"])
def test_pages_are_balanced_in_spite_of_the_cookie_and_name_their_servers(site, method):
    results = [get(site, method, **PAGE, Cookie="p=a") for _ in range(6)]
    assert Counter(server for server, _ in results) == {"a": 3, "b": 3}
    for server, cookies in results:
        assert cookies == {f"p={server}; Max-Age=30; {ATTRIBUTES}", f"p.loading=1; Max-Age=2; {ATTRIBUTES}"}


@pytest.mark.parametrize("accept", ["*/*", "text/css,*/*;q=0.1", "application/json"])
def test_other_gets_follow_the_cookie_and_never_set_it(site, accept):
    assert [get(site, Accept=accept, Cookie="x=1; p=b") for _ in range(4)] == [("b", set())] * 4
    assert sorted(get(site, Accept=accept) for _ in range(2)) == [("a", set()), ("b", set())]


def test_posts_of_scripts_are_balanced_and_leave_the_cookie_alone(site):
    results = [get(site, "POST", Accept="*/*", Cookie="p=b; p.loading=1") for _ in range(2)]
    assert sorted(results) == [("a", set()), ("b", set())]


@pytest.mark.parametrize("method", ["GET", "POST"])
@pytest.mark.parametrize(
    "headers", [{"Cookie": "p=b; p.loading=1"}, {"Cookie": "p=b", "Sec-Fetch-Dest": "iframe"}]
)
def test_page_follows_a_loading_page_and_does_not_prolong_that_time(site, method, headers):
    results = [get(site, method, **PAGE, **headers) for _ in range(4)]
    assert results == [("b", {f"p=b; Max-Age=30; {ATTRIBUTES}"})] * 4


def test_cookies_are_secure_on_https(site):
    _, cookies = get(site, **PAGE, **{"X-Forwarded-Proto": "https"})
    assert [cookie.endswith("; Secure") for cookie in cookies] == [True, True]


@pytest.mark.parametrize(
    "value",
    ["", "gone", WAIT_NAME, f"a; p={WAIT_NAME}", f"#{SERVER_ID}", f"web/{WAIT_NAME}", "%s" * 2000],
    ids=len,
)
def test_cookie_that_names_no_member_is_ignored(site, value):
    assert {get(site, Cookie=f"p={value}")[0] for _ in range(4)} == {"a", "b"}
    assert site.row(WAIT_NAME).get("stot", "0") == "0"


def test_request_for_a_crashed_server_is_retried_and_waits_if_there_is_no_other(tmp_path):
    with WaitingSite(tmp_path, "generated") as site:
        site.start(servers=("a", "b"), page_cookie="p")
        site.crash(is_noticed=False)
        pending = site.pool.submit(get, site, **PAGE, Cookie="p=b; p.loading=1")
        site.expect_waiting(2)
        site.applications["a"].start()
        assert pending.result() == ("a", {f"p=a; Max-Age=30; {ATTRIBUTES}"})


@pytest.mark.parametrize(("closes", "server"), [(1, "b"), (2, "b"), (100, "a")])
def test_file_stays_with_its_server_unless_that_server_closes_every_connection(tmp_path, closes, server):
    """A healthy server may close an idle connection just as HAProxy reuses that connection."""
    with WaitingSite(tmp_path, "generated") as site:
        site.start(servers=("a", "b"), page_cookie="p")
        site.applications["b"].closes = closes
        assert get(site, Cookie="p=b") == (server, set())
