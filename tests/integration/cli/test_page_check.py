"""``--check`` follows redirects, and ``--check-assets`` loads a page's files, from one server."""

import gzip
import itertools
import re
import socket
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer, ThreadingHTTPServer
from threading import Event, Thread
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.deploy.host import CheckScope, ProbeResult
from gossip.deploy.page_report import coverage, no_asset_warnings
from gossip.deploy.skips import NO_SKIPS, Skips
from gossip.deploy_host.http_response import MAX_PAGE_BYTES, parse_response
from gossip.deploy_host.page_assets import MAX_URLS, find_links
from gossip.deploy_host.page_check import MAX_ASSETS
from gossip.deploy_host.redirects import MAX_REDIRECTS
from gossip.deploy_host.service_probe import probe
from gossip.drain.hold_query import PathRoute
from gossip.system.http_check import CheckRequest, read_status
from tests.support.isolation import free_block
from tests.support.waiting import TIMEOUT, Retry

FIRST_RESPONSE, REDIRECTS, ASSETS = CheckScope
HOST_NOTE = " for the Host shop"
SCRIPT = '<script src="/é.js"></script>'
IMPORT_MAP = (
    '<script type=importmap>{"imports": {"vue": "/v", "/a": "/a1", "lib/": "/l/", "lib/x/": "/x/", "off": 1}}'
    "</script>"
)
EMPTY_MAP = '<script type=importmap>{"imports": {}}</script>'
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
        self.server.paths.append(self.path)
        found = self.server.pages.get(self.path, self.server.pages.get("*", response(404)))
        with suppress(OSError):
            self.wfile.write(found(self.headers) if callable(found) else found)


@pytest.fixture(scope="module")
def server():
    """A server with one worker."""
    with HTTPServer((f"{free_block()}.1", 0), Handler) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def load(server):
    """Serve `pages`, and load their home page. "*" stands for all other paths."""

    def run(pages, scope=ASSETS, url="http://shop/", headers=(), skips=NO_SKIPS):
        server.pages, server.paths = pages, []
        return probe(server.server_address, url, dict(headers), 60, scope=scope, skips=skips)

    return run


@pytest.fixture
def check(load):
    """Like `load`, but return only the problem and the warning."""

    def run(pages, scope=ASSETS, **options):
        result = load(pages, scope, **options)
        return ProbeResult(result.problem, result.warning)

    return run


def in_turn(*responses):
    remaining = iter(responses)
    return lambda _: next(remaining)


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
        {"/": in_turn(*[to("/step")] * 9, OK), "/step": to("/")},
        {"/": in_turn(*[to("/")] * 4, OK)},
        {"/": to("//shop:443/a"), "/a": OK},
        {"/": to("http://shop/a/../b"), "/b": OK},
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
    problem, warning, *_ = check({"/": to(location)})
    assert not problem
    assert "proves little" in warning


@pytest.mark.parametrize(
    ("pages", "problem"),
    [
        ({"/": to("/")}, "in a loop at /"),
        ({"/": to("/a", "Set-Cookie: a=1"), "/a": to("/")}, "in a loop at /"),
        (redirects(MAX_REDIRECTS + 1), "in a loop at /20"),
        ({"/": to("/a?secret"), "/a?secret": response(503)}, "redirects to /a, which returns 503"),
        (
            {"/": to("/a"), "/a": b""},
            "redirects to /a, which fails: the server closed the connection without a response",
        ),
    ],
)
def test_redirect_to_no_page_fails_except_in_a_repeated_check(check, pages, problem):
    assert check(pages, REDIRECTS).problem.endswith(problem + HOST_NOTE)
    assert check(pages, FIRST_RESPONSE) == ProbeResult()


def test_check_gives_up_on_a_page_that_redirects_to_itself_five_times(load, server):
    load({"/": to("/")})
    assert len(server.paths) == 5


def test_failed_request_that_was_sent_alone_gets_no_second_chance(check):
    assert "returns 500" in check({"/": to("/a"), "/a": in_turn(response(500), OK)}).problem


TO_HTTPS = {"/": to("https://shop/")}
EXTERNAL_LOGIN = {"*": to("/auth?next=1")}
GROWING = {f"{'/git' * n}/": to(f"{'/git' * (n + 1)}/") for n in range(30)}
FAULTS = {
    "loop": {"/": to("/")},
    "https": TO_HTTPS,
    "other path": EXTERNAL_LOGIN,
    "growing": GROWING,
    "late": {"/": to("/a"), "/a": to("/b"), "/b": to("/b")},
    "error": {"/": to("/login"), "/login": response(500)},
}
OVER_HTTPS = {"x-forwarded-proto": "https"}


def test_endless_redirect_to_https_names_the_header_to_trust(check):
    assert "must trust X-Forwarded-Proto" in check(TO_HTTPS, REDIRECTS).problem


@pytest.mark.parametrize("scope", [REDIRECTS, ASSETS])
@pytest.mark.parametrize("headers", [{}, OVER_HTTPS])
@pytest.mark.parametrize(
    ("fault", "prefix"),
    [
        ("loop", "/"),
        ("https", "/"),
        ("other path", "/auth"),
        ("growing", "/git/"),
        ("error", "/login"),
        ("late", "/b"),
    ],
)
def test_faulty_redirect_fails_and_passes_with_the_prefix_that_it_names(load, scope, headers, fault, prefix):
    result = load(FAULTS[fault], scope, headers=headers)
    assert (bool(result.problem), result.ignorable) == (True, (prefix,))
    result = load(FAULTS[fault], scope, headers=headers, skips=Skips(result.ignorable))
    assert (result.problem, result.warning) == ("", "")
    assert coverage(result.page, needs_assets=False).startswith("only the first status of /, but not 1 path")


def scripts(*paths):
    return page("".join(f"<script src={path}></script>" for path in paths))


def test_missing_files_fail_and_pass_with_the_prefixes_that_they_name(load, server):
    pages = {"/": scripts("/s/a.js", "/s/b.js?v=1", "/c.js"), "/s/a.js": OK, "/c.js": to("/gone.js")}
    assert (prefixes := load(pages).ignorable) == ("/c.js", "/s/b.js")
    assert (load(pages, skips=Skips(prefixes)).problem, server.paths) == ("", ["/", "/s/a.js"])


STATIC_ELSEWHERE = Skips(routes=(PathRoute("/static", is_own=False),))


@pytest.mark.parametrize(
    "pages",
    [
        {"/": scripts("/static/a.js")},
        {"/": scripts("static/a.js")},
        {"/": scripts("/a.js"), "/a.js": to("/static/a.js")},
        {"/": to("/static/a.js")},
    ],
)
def test_path_of_another_backend_is_not_requested_and_the_check_says_so(load, server, pages):
    result = load(pages, skips=STATIC_ELSEWHERE)
    assert (result.problem, result.warning, "/static/a.js" in server.paths) == ("", "", False)
    assert coverage(result.page, needs_assets=True).endswith("to another backend, such as /static/a.js")


@pytest.mark.parametrize(
    ("home", "passes"),
    [
        (scripts("/a.js"), True),
        (page("<base href=/><script src=a.js></script>"), True),
        (to("http://shop/a.js"), True),
        (scripts("a.js"), False),
        (to("a.js"), False),
    ],
)
def test_relative_link_behind_a_stripped_prefix_is_checked(load, home, passes):
    skips = Skips(routes=(PathRoute("/git", is_own=True), PathRoute("", is_own=False)))
    assert (not load({"/": home, "/a.js": response(500)}, skips=skips).problem) is passes


def test_skipped_files_do_not_use_up_the_limit_on_files(load):
    pages = {"/": scripts(*(f"/static/{n}" for n in range(MAX_ASSETS)), "/a.js")}
    assert load(pages, skips=STATIC_ELSEWHERE).ignorable == ("/a.js",)


def test_page_with_30000_imports_has_only_a_limited_number_resolved():
    imports = ", ".join(f'"m{n}": "/{n}"' for n in range(30000))
    statements = "".join(f"import 'm{n}';import '/x{n}';" for n in range(15000))
    html = f'<script type=importmap>{{"imports": {{{imports}}}}}</script>'
    html += f"<script type=module>{statements}</script>"
    assert len(find_links(PAGE_REQUEST, html)[0]) == MAX_URLS


def test_timeout_applies_to_the_whole_header_and_not_to_each_line(monkeypatch):
    monkeypatch.setattr("gossip.system.http_check.monotonic", itertools.count(step=40).__next__)
    monkeypatch.setattr("gossip.system.http_check.READ_SIZE", 1)
    client, application = socket.socketpair()
    with client, application:
        client.settimeout(100)
        application.sendall(OK)
        with pytest.raises(TimeoutError):
            read_status(client)


@pytest.mark.parametrize(
    ("endpoint", "host"),
    [(("10.0.0.1", 80), "10.0.0.1"), (("::1", 80), "[::1]"), (("10.0.0.1", 8080), "10.0.0.1:8080")],
)
def test_default_host_is_that_of_a_browser(endpoint, host):
    request = CheckRequest(endpoint, "/", {})
    assert (request.headers["Host"], request.retry_for(400).headers["Host"]) == (host, "localhost")


def test_error_names_the_substitute_host(check):
    pages = {
        "/": lambda headers: to("/a") if headers["Host"] == "localhost" else response(400),
        "/a": response(500),
    }
    assert (
        "500 for the Host localhost (--check http://HOST/PATH sends another)" in check(pages, url="/").problem
    )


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
        (b"", "fails: the server closed the connection without a response"),
        (to("/é.js"), "redirects in a loop"),
        (to("/"), "returns an HTML page with status 200"),
        (page("\n<!doctype html>"), "returns an HTML page with status 200"),
    ],
)
def test_failed_asset_is_named_with_its_status(check, script, problem):
    pages = {"/": to("/en"), "/en": page(SCRIPT), "/%C3%A9.js": script}
    assert check(pages).problem.removesuffix(HOST_NOTE).split("needs /%C3%A9.js, which ")[-1] == problem
    assert check(pages, REDIRECTS) == ProbeResult()


ENCODED_PAGES = {
    "gzip": page(gzip.compress(SCRIPT.encode()), "Content-Encoding: gzip"),
    "chunks": page(f"3\r\n<sc\r\n1b\r\n{SCRIPT[3:]}\r\n0\r\n\r\n", "Transfer-Encoding: chunked"),
    "early hints": response(103) + page(SCRIPT),
    "header": page(SCRIPT.encode("latin-1"), charset="charset=ISO-8859-1"),
    "quoted": page(SCRIPT.encode("utf-16"), charset='CHARSET="UTF-16"'),
    "mark against header": page(SCRIPT.encode("utf-8-sig"), charset="charset=ISO-8859-1"),
    "identity": page(SCRIPT, "Content-Encoding: identity"),
    "unknown charset": page(SCRIPT, charset="charset=hex"),
    "false UTF-16": page(f'<meta charset="UTF-16">{SCRIPT}'),
    "no content type": response(200, body=f"\n{SCRIPT}".encode()),
    "long reference": page(f"&#{'1' * 5000};<p id='&#{'1' * 5000};'>{SCRIPT}"),
    "largest": page(SCRIPT.encode().rjust(MAX_PAGE_BYTES)),
}


@pytest.mark.parametrize("encoding", ENCODED_PAGES)
def test_assets_are_found_in_any_encoding(check, encoding):
    assert check({"/": ENCODED_PAGES[encoding]}).problem.endswith(f"/%C3%A9.js, which returns 404{HOST_NOTE}")


def test_only_a_link_that_cannot_be_decoded_is_left_out(load):
    html = f'<meta charset="latin1">{SCRIPT}<script src=/a.js></script>'
    assert load({"/": page(html.encode("latin-1"))}).ignorable == ("/a.js",)


def test_page_of_exactly_2_mib_is_read_to_its_end():
    chunks = [page(b" " * 2097152, "Content-Length: 2097152")]
    assert parse_response(200, chunks, wants_html=True).is_complete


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
        (
            "<script src='/a?v&region=1&copy=2&notit;&amp;b&#38;c&amp'></script>",
            ["/a?v&region=1&copy=2&notit;&b&c&"],
        ),
        ("<script src='http://shop/x/../a//b'></script><script src='\\c'></script>", ["/a//b", "/c"]),
        ("<style>@layer a, b; @import url( a ) layer(a); @IMPORT 'b?c&d';</style>", ["/en/a", "/en/b?c&d"]),
        ("<style>/* @import 'a'; */ @import 'b' supports(x: y); p {} @import 'c';</style>", []),
        ("<style type=text/less>@import 'a';</style><p>@import 'b';</p><style></style>@import 'c';", []),
        ("<script type=module>import a, {b} from './a'; x();\nimport '/b'</script>", ["/en/a", "/b"]),
        ("<script type=module>// import '/a'\n/* import '/b' */ `\nimport '/c'`; import('/d')</script>", []),
        ("<script type=module>x = \"import '/a'\"; y = 'import \"/b\"'; import 'bare'</script>", []),
        ("<script>import '/a'</script><script type=module src=b>import '/c'</script>", ["/en/b"]),
        (
            f"{IMPORT_MAP}<script type=module>import 'vue'; import '/a'; import 'lib/b'</script>",
            ["/v", "/a1", "/l/b"],
        ),
        (f"{IMPORT_MAP}<script type=module>import 'lib/x/b'; import 'off'</script>", ["/x/b"]),
        (f"{IMPORT_MAP}<script type=module>import '../a'</script>", []),
        ("<script type=module>`${x ? `import a from './a'` : ''}`</script>", []),
        (f"{IMPORT_MAP}{EMPTY_MAP}<script type=module>import 'vue'</script>", ["/v"]),
        ("<script src=https:a></script><script src='/a?\udcff'></script>", ["/a??"]),
        ("<script type=importmap>[</script><script type=module>import '/a'</script>", ["/a"]),
        ("<script>write('<link rel=stylesheet href=a>')</script>", []),
    ],
)
def test_assets_are_what_a_browser_requests_from_the_host(html, paths):
    assert [each.request.path for each in find_links(PAGE_REQUEST, html)[0]] == paths


def test_asset_with_the_scheme_of_its_page_is_requested_with_the_same_headers():
    ([link], _) = find_links(PAGE_REQUEST, SCRIPT)
    assert link.request.headers == PAGE_REQUEST.headers


@given(
    st.lists(st.sampled_from(["http:", "//", "shop", "@", "\r\n", " ", "[", "?", "\\"]) | st.text(max_size=2))
)
def test_no_link_changes_the_host_or_breaks_the_request_line(parts):
    links, other_hosts = find_links(PAGE_REQUEST, f'<script src="{"".join(parts)}"></script>')
    assert all(re.fullmatch(r"[\w.:-]+", host, re.ASCII) for host in other_hosts)
    for request, *_ in links:
        assert request.headers["Host"] == "shop"
        assert request.path.startswith("/")
        assert all("!" <= character <= "~" for character in request.path)


STYLE, MODULE = "<link rel=stylesheet href=/a>", "<script type=module src=/a></script>"
STANDARD, NOSNIFF = "<!DOCTYPE html>", "X-Content-Type-Options: nosniff"
CONTENT_TYPES = [
    (MODULE, ["Content-Type: application/octet-stream"], False),
    (MODULE, [], False),
    (MODULE, ["Content-Type: Application/JavaScript; charset=utf-8"], True),
    (MODULE, ["Content-Type: text/plain", "Content-Type: text/javascript"], True),
    ("<script type=module>import '/a'</script>", ["Content-Type: text/plain"], False),
    ("<script type=module>import a from '/a' with {type: 'css'}</script>", ["Content-Type: text/css"], True),
    ("<link rel=modulepreload href=/a>", ["Content-Type: text/plain"], False),
    ("<script src=/a></script>", ["Content-Type: text/plain"], True),
    ("<script src=/a></script>", ["Content-Type: text/plain", NOSNIFF], False),
    ("<script src=/a></script>", ["Content-Type: text/plain", f"{NOSNIFF} , nosniff"], False),
    ("<script src=/a></script>", ["Content-Type: text/plain", "X-Content-Type-Options: x, nosniff"], True),
    *(
        ("<script src=/a></script>", [f"Content-Type: {blocked}"], False)
        for blocked in ("video/mp2t", "audio/mpeg", "image/png", "text/csv")
    ),
    (STYLE, ["Content-Type: text/csv"], True),
    (STANDARD + STYLE, ["Content-Type: text/plain"], False),
    (f"\n<!-- a comment -->{STANDARD}{STYLE}", ["Content-Type: text/plain"], False),
    (STANDARD + STYLE, ["Content-Type: text/css", NOSNIFF], True),
    (STANDARD + STYLE, ["Content-Type: text/css"], True),
    (STANDARD + STYLE, ['Content-Type: text/css; a="b,c"', "Link: </a/b>"], True),
    (f"{STANDARD}<link rel=stylesheet type=text/css href=/a>", ["Content-Type: text/plain"], False),
    (
        f'<!DOCTYPE HTML PUBLIC "-//W3C//DTD HTML 4.01 Transitional//EN">{STYLE}',
        ["Content-Type: text/plain"],
        True,
    ),
    (f"<b> {STANDARD}{STYLE}", ["Content-Type: text/plain"], True),
    ("<script type=text/javascript src=/a></script>", ["Content-Type: text/plain", NOSNIFF], False),
    (STANDARD + STYLE, [], True),
    (STANDARD + STYLE, [NOSNIFF], False),
    (STYLE, ["Content-Type: text/plain"], True),
    (f"Notice: {STANDARD}{STYLE}", ["Content-Type: text/plain"], True),
    (f"<b>{STANDARD}{STYLE}", ["Content-Type: text/plain"], True),
    (STYLE, ["Content-Type: text/plain", NOSNIFF], False),
]
"""A page, the headers of its asset, and whether Chromium uses that asset."""


@pytest.mark.parametrize(("html", "headers", "is_accepted"), CONTENT_TYPES)
def test_asset_fails_if_browsers_refuse_its_content_type(check, html, headers, is_accepted):
    problem = check({"/": page(html), "/a": response(200, *headers)}).problem
    assert ("which browsers refuse with the content type" not in problem) is is_accepted


@pytest.mark.parametrize("link", ["rel=stylesheet type=text/less", "rel=modulepreload as=json"])
def test_file_for_another_use_may_have_any_content_type(check, link):
    pages = {"/": page(f"{STANDARD}<link {link} href=/a>"), "/a": response(200, "Content-Type: x/y", NOSNIFF)}
    assert check(pages) == ProbeResult()


@pytest.mark.parametrize(
    ("status", "content_type", "wants_html"),
    [(200, "text/html", False), (404, "text/html", True), (200, "text/css", True)],
)
def test_only_the_body_of_a_wanted_page_is_read(status, content_type, wants_html):
    chunks = iter([response(status, f"Content-Type: {content_type}"), b"<p>"])
    parse_response(status, chunks, wants_html=wants_html)
    assert list(chunks) == [b"<p>"]


def test_loop_between_http_and_https_is_no_endless_redirect_to_https(check):
    def there_and_back(headers):
        return to("http://shop/") if headers["X-Forwarded-Proto"] == "https" else to("https://shop/")

    assert "in a loop at / for the Host" in check({"/": there_and_back}, REDIRECTS).problem


@pytest.mark.parametrize("empty", [response(204, NOSNIFF), response(200, "Content-Length: 0", NOSNIFF)])
def test_empty_file_may_have_any_content_type_unless_it_is_a_module(check, empty):
    assert check({"/": page(STANDARD + STYLE), "/a": empty}) == ProbeResult()
    assert check({"/": page(MODULE), "/a": empty}).problem


@pytest.mark.parametrize("rejection", [response(429), response(500), b""])
def test_assets_are_requested_together_and_alone_if_that_is_rejected(check, server, rejection):
    html = "".join(f"<script src=/{name}></script>" for name in "abcde")
    assert check({"/": page(html), "/b": in_turn(rejection, OK), "*": OK}) == ProbeResult()
    assert "".join(server.paths) == "//a/b/c/d/b/e"


@pytest.mark.parametrize("files", ["a", "ab"], ids=["alone", "together"])
def test_file_that_hangs_is_named(monkeypatch, files):
    monkeypatch.setattr("gossip.deploy_host.service_probe.RESPONSE_TIMEOUT", 0.2)
    has_ended = Event()
    with ThreadingHTTPServer((f"{free_block()}.1", 0), Handler) as server, ExitStack() as stack:
        html = "".join(f"<script src=/{name}></script>" for name in files)
        server.pages, server.paths = {"/": page(html), "*": lambda _: has_ended.wait(TIMEOUT) and OK}, []
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        stack.callback(server.shutdown)
        stack.callback(has_ended.set)
        for attempt in Retry():  # on a busy machine, the page itself can be too late
            with attempt:
                result = probe(server.server_address, "/", {}, scope=ASSETS)
                assert result.problem.endswith("needs /a, which gets no response")
    assert (result.has_timed_out, result.page) == (True, None)


def test_page_whose_responses_are_too_slow_in_total_times_out(load, monkeypatch):
    clock = SimpleNamespace(monotonic=itertools.count(step=100).__next__)
    monkeypatch.setattr("gossip.deploy_host.service_probe.time", clock)
    monkeypatch.setattr("gossip.deploy_host.service_probe.RESPONSE_TIMEOUT", 1000)
    result = load(redirects(10))
    assert result.problem.endswith("has not finished loading")
    assert result.has_timed_out


def test_suggested_check_keeps_the_query(load):
    loaded = load({"*": page(FOREIGN)}, url="/?a&b").page
    assert no_asset_warnings([loaded])[0].endswith("--check 'http://shop.example.com/?a&b'")


FOREIGN = "<script src=//cdn.invalid:81/a></script><script src=https://Shop.Example.com/a></script>"
FOREIGN += "<link rel=stylesheet href=//shop.example.com/b>"


@pytest.mark.parametrize(
    ("pages", "covered", "warning"),
    [
        ({"/": to("/en?secret"), "/en?secret": page(SCRIPT), "/%C3%A9.js": OK}, "/en and 1 file", ""),
        ({"/": page("<p>")}, "/ and 0 files", "names no stylesheet or script, so no file was checked"),
        ({"/": response(200, body=b"ok")}, "/", "is not an HTML page, so no file was checked"),
        ({"/": to("/blog")}, "only the first status of /", ""),
        (
            {"/": page(FOREIGN)},
            "/ and 0 files, but not 3 files of other hosts, such as shop.example.com",
            "no file was checked: if that is your site, write --check http://shop.example.com/",
        ),
        (
            {"/": page(SCRIPT), "/%C3%A9.js": to("//cdn.invalid:81/a")},
            "/ and 0 files, but not 1 file of other hosts, such as cdn.invalid:81",
            "takes its files from cdn.invalid:81",
        ),
    ],
)
def test_check_says_what_it_has_covered_and_warns_if_that_is_no_file(load, pages, covered, warning):
    loaded = load(pages).page
    assert coverage(loaded, needs_assets=True) == covered
    assert [warning in each for each in no_asset_warnings([loaded])] == [True] * bool(warning)
