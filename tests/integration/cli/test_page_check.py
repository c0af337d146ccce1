"""``--check`` follows redirects, and ``--check-assets`` loads a page's files, from one server."""

import gzip
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.deploy.host import CheckScope, ProbeResult
from gossip.deploy_host.http_response import MAX_PAGE_BYTES
from gossip.deploy_host.page_assets import asset_requests
from gossip.deploy_host.page_check import MAX_ASSETS
from gossip.deploy_host.redirects import MAX_REDIRECTS
from gossip.deploy_host.service_probe import probe
from gossip.system.http_check import CheckRequest
from tests.support.isolation import free_block

FIRST_RESPONSE, REDIRECTS, AMBIGUOUS_LOOPS, ASSETS = CheckScope
SCRIPT = '<script src="/é.js"></script>'
PAGE_REQUEST = CheckRequest(("127.0.0.1", 80), "http://shop/en/page", {})


def response(status, *headers, body=b""):
    return "\r\n".join([f"HTTP/1.1 {status} X", *headers, "", ""]).encode() + body


def to(location, *headers):
    return response(302, f"Location: {location}", *headers)


def page(body, *headers, charset=""):
    body = body.encode() if isinstance(body, str) else body
    return response(200, f"Content-Type: text/html; {charset}", *headers, body=body)


OK = response(200)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        found = self.server.pages.get(self.path, response(404))
        with suppress(OSError):
            self.wfile.write(found(self.headers) if callable(found) else found)


@pytest.fixture(scope="module")
def check():
    """Serve `pages` from a server with one worker, and check its home page."""

    def run(pages, scope=ASSETS, url="http://shop/", headers=()):
        server.pages = pages
        return probe(server.server_address, url, dict(headers), 60, scope=scope)

    with HTTPServer((f"{free_block()}.1", 0), Handler) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield run
        server.shutdown()


def redirects(count):
    return {f"/{n or ''}": to(f"/{n + 1}") for n in range(count)} | {f"/{count}": OK}


@pytest.mark.parametrize(
    "pages",
    [
        {"/": to("en/"), "/en/": to("login?next=/#top"), "/en/login?next=/": OK},
        {"/": to("//SHOP:80/é b"), "/%C3%A9%20b": OK},
        {"/": lambda headers: OK if headers["X-Forwarded-Proto"] == "https" else to("https://shop")},
        {"/": lambda headers: OK if headers["Cookie"] == "a=1" else to("/", "Set-Cookie: a=1; Secure")},
        {
            "/": to("/a", "Set-Cookie: a=1"),
            "/a": lambda headers: to("/a", "Set-Cookie: a=; Max-Age=0") if "Cookie" in headers else OK,
        },
        {"/": response(200, "not a header")},
        {"/": response(201, "Location: /")},
        {"/": response(200, "Content-Type: application/json", body=SCRIPT.encode())},
        redirects(MAX_REDIRECTS),
    ],
)
def test_page_passes_without_a_warning(check, pages):
    assert check(pages) == ProbeResult()


@pytest.mark.parametrize(
    "location", ["/blog/", "//other.invalid/", "http://shop:81/", "app://shop/", "//[", ""]
)
def test_redirect_that_another_server_may_serve_passes_with_a_warning(check, location):
    problem, warning, _ = check({"/": to(location)})
    assert not problem
    assert "proves little" in warning


@pytest.mark.parametrize(
    ("pages", "problem"),
    [
        ({"/": to("/")}, "in a loop at /"),
        ({"/": to("/a", "Set-Cookie: a=1"), "/a": to("/")}, "in a loop at /"),
        (redirects(MAX_REDIRECTS + 1), "in a loop at /20"),
        ({"/": to("/a?secret"), "/a?secret": response(503)}, "redirects to /a, which returns 503"),
        ({"/": to("/a"), "/a": b""}, "without a response"),
    ],
)
def test_redirect_to_no_page_fails_except_in_a_repeated_check(check, pages, problem):
    assert check(pages, REDIRECTS).problem.endswith(problem)
    assert check(pages, FIRST_RESPONSE) == ProbeResult()


def test_endless_redirect_to_https_fails_if_the_site_has_https_or_the_assets_are_needed(check):
    pages = {"/": to("https://shop/")}
    assert "must trust X-Forwarded-Proto" in check(pages, AMBIGUOUS_LOOPS).warning
    assert "loop" in check(pages, AMBIGUOUS_LOOPS, headers={"x-forwarded-proto": "https"}).problem
    assert "loop" in check(pages, ASSETS).problem


@pytest.mark.parametrize(
    "pages", [{"/": to("https://shop/")}, {"/": to("/auth?next=1"), "/auth?next=1": to("/auth?next=1")}]
)
def test_loop_that_a_working_site_can_show_to_its_own_host_only_warns_by_default(check, pages):
    headers = {"x-forwarded-proto": "https"}
    assert "loop" in check(pages, REDIRECTS, headers=headers).warning
    assert "loop" in check(pages, AMBIGUOUS_LOOPS, headers=headers).problem


def test_check_says_that_only_the_substitute_host_has_passed(check):
    pages = {"/": lambda headers: OK if headers["Host"] == "localhost" else response(400)}
    assert check(pages, url="/").warning.endswith("write --check http://YOUR-HOST/")
    assert check(pages, url="http://localhost/") == ProbeResult()


@pytest.mark.parametrize(
    ("script", "problem"),
    [
        (OK, ""),
        (to("//cdn.invalid/a.js"), ""),
        (page("generated()"), ""),
        (response(403), "returns 403"),
        (to("/é.js"), "redirects in a loop"),
        (to("/"), "returns an HTML page with status 200"),
        (page("\n<!doctype html>"), "returns an HTML page with status 200"),
    ],
)
def test_failed_asset_is_named_with_its_status(check, script, problem):
    pages = {"/": to("/en"), "/en": page(SCRIPT), "/%C3%A9.js": script}
    assert check(pages).problem.split("needs /%C3%A9.js, which ")[-1] == problem
    assert check(pages, REDIRECTS) == ProbeResult()


ENCODED_PAGES = {
    "gzip": page(gzip.compress(SCRIPT.encode()), "Content-Encoding: gzip"),
    "chunks": page(f"3\r\n<sc\r\n1b\r\n{SCRIPT[3:]}\r\n0\r\n\r\n", "Transfer-Encoding: chunked"),
    "early hints": response(103) + page(SCRIPT),
    "header": page(SCRIPT.encode("latin-1"), charset="charset=ISO-8859-1"),
    "meta": page(f'<meta charset="latin1">{SCRIPT}'.encode("latin-1")),
    "mark": page(SCRIPT.encode("utf-16")),
    "unknown charset": page(SCRIPT, charset="charset=hex"),
    "largest": page(SCRIPT.encode().rjust(MAX_PAGE_BYTES)),
}


@pytest.mark.parametrize("encoding", ENCODED_PAGES)
def test_assets_are_found_in_any_encoding(check, encoding):
    assert check({"/": ENCODED_PAGES[encoding]}).problem.endswith("/%C3%A9.js, which returns 404")


def test_page_above_a_limit_passes_with_a_warning(check):
    large = SCRIPT.encode().rjust(2 * MAX_PAGE_BYTES)
    for each in (
        page(large),
        page(gzip.compress(large), "Content-Encoding: gzip"),
        page("???", "Content-Encoding: br"),
    ):
        assert "not read to its end" in check({"/": each}).warning
    files = {f"/{n}.js": OK for n in range(MAX_ASSETS)}
    html = "".join(f"<script src={path}></script>" for path in files)
    assert check({"/": page(html), **files}) == ProbeResult()
    assert "only 100 were checked" in check({"/": page(html + SCRIPT), **files}).warning


@pytest.mark.parametrize(
    ("html", "paths"),
    [
        ('<LINK REL="preload StyleSheet" href=" a.css?v=1&amp;w#x ">' * 2, ["/en/a.css?v=1&w"]),
        ("<script type=module src=../a src=b></script><link rel=modulepreload href=c>", ["/a", "/en/c"]),
        ("<script src=a></script><base href=/x/><base href=/y/><script src=b></script>", ["/en/a", "/x/b"]),
        ("<base href=//cdn/><script src=a></script><script src=//shop/b></script>", ["/b"]),
        ("<script src=https://shop/a></script><script src=//cdn/b></script>", ["/a"]),
        ("<script src=data:,1></script><script src></script><script src=#></script>", []),
        ("<script nomodule src=a></script><script type=text/plain src=b></script>", []),
        ("<link rel=icon href=a><link rel='alternate stylesheet' href=b><img src=c>", []),
        ("<link rel=stylesheet disabled href=a><!--[if IE]><script src=b></script><![endif]-->", []),
        ("<noscript><link rel=stylesheet href=a></noscript><![x]><script src=b></script>", ["/en/b"]),
        ("<template><template></template><script src=a></script></template>", []),
        ("<script>write('<link rel=stylesheet href=a>')</script>", []),
    ],
)
def test_assets_are_what_a_browser_requests_from_the_host(html, paths):
    assert [each.path for each in asset_requests(PAGE_REQUEST, html)] == paths


@given(
    st.lists(st.sampled_from(["http:", "//", "shop", "@", "\r\n", " ", "[", "?", "\\"]) | st.text(max_size=2))
)
def test_no_link_changes_the_host_or_breaks_the_request_line(parts):
    for request in asset_requests(PAGE_REQUEST, f'<script src="{"".join(parts)}"></script>'):
        assert request.headers["Host"] == "shop"
        assert request.path.startswith("/")
        assert all("!" <= character <= "~" for character in request.path)
