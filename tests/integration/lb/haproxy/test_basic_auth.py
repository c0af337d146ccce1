"""No request reaches a protected page through a real HAProxy without the password."""

import json
import subprocess
import sys
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from lb.haproxy.api.blocking_socket import send_command
from tests.e2e.https.manual import HAPROXY, blocks
from tests.integration.lb.haproxy.configured_site import WAITING_AND_STICKY, ConfiguredSite
from tests.support.real_haproxy import HOST, free_port
from tests.support.waiting import TIMEOUT, eventually

pytestmark = pytest.mark.haproxy


@pytest.fixture
def site(tmp_path):
    with ConfiguredSite(tmp_path) as site:
        yield site


USERS = ['ann:it\'s "so" #1', "bob:$HOME:${x} \\ %[src],", "zoë: café ", "李:密码"]
DJANGO = """
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import re_path
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="x")
urlpatterns = [re_path("^(?:admin|x/café)(?:/|$)", lambda _: HttpResponse("protected"))]
application = get_wsgi_application()
"""
NGINX = """daemon off; master_process off; pid pid; events {}
http { access_log off; %s
  server { listen %s; root none; location ~* ^/(admin|x/café)(/|$) { return 200 protected; } } }
"""
NGINX_CACHE = """daemon off; user root; pid pid; events {}
http { access_log off; %s proxy_cache_path cache keys_zone=pages:1m;
  server { listen %s; location / { proxy_cache pages; proxy_pass http://%s; } } }
"""
NGINX_PATHS = " ".join(
    f"{name}_temp_path .;" for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
)
SEPARATORS = st.sampled_from(["/"] * 6 + ["//", "%2F", "%2f", "/./", "\\", "%5C", ";x/", "%3B/"])
NOISE = st.sampled_from(
    ["x", "..", ".", "%2e%2E", ".%2e", "..;", ";", "", "%", "%00", "%0a", "#", "?", "%3F"]
)
PAGES = st.sampled_from(["admin", "%61dmin", "ADMIN", "adm%49n", "%2561dmin", "x/café", "x%2fcaf%c3%A9"])
SEGMENTS = st.lists(st.tuples(SEPARATORS, NOISE).map("".join), max_size=3).map("".join)
STARTS = st.sampled_from(["", "", "/", "/x/..", "http://example.com", "x:"])
TARGETS = st.tuples(STARTS, SEGMENTS, SEPARATORS, PAGES, st.just("") | NOISE, SEGMENTS).map("".join)


def authorization(credentials, encoding="utf-8"):
    return f"Authorization: Basic {b64encode(credentials.encode(encoding)).decode()}"


def test_passwords_may_have_any_printable_character(site):
    site.start(f"lb.backend.web.basic_auth = {json.dumps(USERS)}", **WAITING_AND_STICKY)
    for user in USERS:
        assert site.get("/", authorization(user)).status == 200
        for wrong in (user[:-1], f"{user}\0", f"x{user}", ""):
            assert site.get("/", authorization(wrong)).status == 401
    assert site.get("/", authorization(USERS[2], "latin-1")).status == 200
    assert site.get("/").getheader("WWW-Authenticate") == 'Basic realm="web"'


def test_only_the_listed_paths_and_ambiguous_paths_need_the_password(site):
    site.start(blocks(HAPROXY, "Require a password")[0])
    for path in (
        "/",
        "/administrator",
        "/x/admin",
        "/a%2Fb;c",
        "/100%25",
        "/a..b",
        "/?/../admin",
        "/" + "a" * 9000,
    ):
        assert site.get(path).status == 200, path
    for path in ("/admin", "/Admin/x", "/;a/admin;b", "/;a%2Fb/admin", "/\\admin", "/admin%5cx", "/admin%0a"):
        assert site.get(path).status == 401, path
        assert site.get(path, authorization("ann:a long random password")).status == 200
    for filler in ("/", "/.", "/;", ";", "%3b", "%2f", "\\"):
        assert site.get(f"/{filler * 4000}%2fadmin").status == 401, filler
    assert site.get("/x/admin", "SCRIPT_NAME: /x").status == 401


def test_a_script_name_or_a_repeated_prefix_does_not_hide_a_path(site):
    paths = ["/admin", "/login.php", "/api/v1/admin", "/c++/café"]
    site.start(f'[lb.backend.web]\nbasic_auth = "a:b"\nbasic_auth_paths = {paths}', **WAITING_AND_STICKY)
    for path in (
        *("/index.php/admin/x", "//APP_dev%2ePHP//admin", "/index.phpadmin", "/a.fcgi/admin", "/login.php"),
        *("/index.php/login.php", "/api/index.php/v1/admin", "/api/api/v1/admin", "/api/v1/API/v1/admin/x"),
        *("/api/api/index.php/v1/admin", "/c++/c++/caf%C3%A9", "/api" * 3000 + "/v1/admin"),
        *(f"/{'a' * 12000}.php/admin", "/api/api/v1/admin" + "/api" * 3000),
    ):
        assert site.get(path).status == 401, path[:80]
    for path in (
        *("/author/admin", "/index.php", "/index.php/author/admin", "/ann.lee/admin", "/api/api/v1/users"),
        *("/docs/api/v1/admin", "/api/api/v1/administrator", "/blog/index.php/admin"),
    ):
        assert site.get(path).status == 200, path


def test_a_long_run_of_slashes_does_not_avoid_the_route_to_a_protected_backend(site):
    site.start('[lb.routes]\n"*" = "web"\n"/admin" = "admin"\n[lb.backend.admin]\nbasic_auth = "a:b"')
    for filler in ("/", "/.", "/%2e", "/;"):
        assert site.get(f"{filler * 3000}/admin").status in (400, 401), filler
        assert site.get(f"{filler * 3}/.well-known/...").status == 200


def test_the_manuals_line_removes_only_the_passwords_header(site):
    settings, diff = blocks(HAPROXY, "Require a password")
    _, _, lines = diff.partition("+")
    probe = ', "http-request return status 403 if { req.hdr(authorization) -m found }"]'
    site.start(settings + lines.replace("]", probe), **WAITING_AND_STICKY)
    for path in ("/", "/admin"):
        assert site.get(path, authorization("ann:a long random password")).status == 200
    assert site.get("/", "Authorization: Bearer x").status == 403
    assert site.get("/admin", "Authorization: Bearer x").status == 401


def test_a_request_that_waits_is_checked_once_and_before_it_waits(site):
    port = free_port()
    text = '[lb.backend.web]\nbasic_auth = "a:b"\nlines = ["http-request del-header Authorization"]'
    site.start(text, {"web": port}, **WAITING_AND_STICKY)
    eventually(lambda: "is DOWN" in site.log.read_text())
    assert site.get("/").status == 401
    with ThreadPoolExecutor() as pool:
        pending = pool.submit(site.get, "/", authorization("a:b"))
        eventually(lambda: "fe=lb:wait" in send_command(site.directory / "a", "show sess", TIMEOUT))
        site.application(port)
        assert pending.result().status == 200


@pytest.mark.needs("nginx")
@pytest.mark.parametrize("paths", ["[]", '["/admin"]'])
def test_a_cache_in_front_does_not_pass_a_protected_page_on(site, paths):
    cacheable = "http-response set-header Cache-Control 'public, max-age=600'"
    site.start(f'[lb.backend.web]\nbasic_auth = "a:b"\nbasic_auth_paths = {paths}\nlines = ["{cacheable}"]')
    port, folder = free_port(), site.directory
    addresses = (f"{HOST}:{port}", f"{HOST}:{site.port}")
    (folder / "nginx.conf").write_text(NGINX_CACHE % (NGINX_PATHS, *addresses))
    site.run(["nginx", "-p", folder, "-c", "nginx.conf", "-e", "stderr"], port, cwd=folder)
    assert site.get("/admin", authorization("a:b"), port=port).status == 200
    assert site.get("/admin", port=port).status == 401


def test_only_a_response_to_the_password_is_private(site):
    site.start('[lb.backend.web]\nbasic_auth = "a:b"\nbasic_auth_paths = ["/admin"]')
    assert site.get("/admin", authorization("a:b")).getheader("Cache-Control") == "private"
    assert site.get("/").getheader("Cache-Control") is None


@pytest.mark.system
@pytest.mark.needs("nginx")
@pytest.mark.parametrize("server", ["django", "nginx"])
def test_no_spelling_reaches_a_protected_page(site, server):
    port, folder = free_port(), site.directory
    if server == "django":
        (folder / "pages.py").write_text(DJANGO)
        command = [sys.executable, "-m", "gunicorn", "-b", f"{HOST}:{port}", "pages"]
    else:
        (folder / "nginx.conf").write_text(NGINX % (NGINX_PATHS, f"{HOST}:{port}"))
        command = ["nginx", "-p", folder, "-c", "nginx.conf", "-e", "stderr"]
    site.run(command, port, cwd=folder, stderr=subprocess.DEVNULL)
    text = '[lb.backend.web]\nbasic_auth = "a:b"\nbasic_auth_paths = ["/admin/", "/x/café"]'
    site.start(text, {"web": port}, **WAITING_AND_STICKY)
    reaching = set()

    @settings(max_examples=1000, deadline=None)
    @given(TARGETS)
    @example("/admin/../x")
    @example("/x/..%2Fadmin")
    @example("/admin/%")
    @example("/" * 3000 + "admin")
    def check(target):
        assert site.get(target).body != b"protected"
        if site.get(target, authorization("a:b")).body == b"protected":
            reaching.add(target)

    check()
    assert len(reaching) > 5, "too few spellings reach the page even with the password"
