"""How the health checks, the IPv6 listeners and the pages of a generated haproxy.cfg depend on the host."""

import socket
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from msgspec.structs import replace

from gossip.errors import ConfigError
from lb.haproxy.backend.traits import marks_down_on_error
from lb.haproxy.config.bind import listeners
from lb.haproxy.config.includes import FileSet, IncludedFile
from lb.haproxy.config.parsed_config import parse_config
from lb.site.load import prepare_site
from tests.integration.lb.site.site_harness import ADMIN, NOTHING, OWN, SHOP, TEMPLATE, on_disk, rendered
from tests.support.real_haproxy import HOST

ONE_ROUTE = {SHOP: "web"}
TWO_ROUTES = {ADMIN: "web", SHOP: "web"}  # the health check would now use ADMIN
PRINTS_RULES = "{% for rule in backend.check_rules %}\n{{ rule|safe }}\n{% endfor %}"


class Application(BaseHTTPRequestHandler):
    """Passes a health check if the request has the headers that its path asks for."""

    def do_GET(self) -> None:
        host, scheme = self.headers["Host"], self.headers["X-Forwarded-Proto"]
        passes = {
            "/any": True,
            "/shop": host == SHOP,
            "/no-host": host is None,
            "/http": scheme is None,
            "/https": scheme == "https",
        }
        self.send_response(200 if passes.get(self.path) else 400)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    with HTTPServer((HOST, 0), Application) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        yield server.server_port
        server.shutdown()


def check_headers(site) -> dict[str, str]:
    return dict(parse_config(rendered(site)).proxies["web"].check_request.headers)


def template(host, headers: str = "") -> str:
    return host.write("template.j2", TEMPLATE.replace("# headers", headers))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        pytest.param('health_check = "/shop"', SHOP, id="rejected"),
        pytest.param('health_check = "/any"', ADMIN, id="accepted"),
        pytest.param(
            'health_check = "/shop"\nbackend.web.health_check_host = "a.example"', "a.example", id="set"
        ),
        pytest.param(
            'health_check = "/any"\nbackend.web.lines = ["http-check expect status 204"]', SHOP, id="no trial"
        ),
        pytest.param(
            'health_check = "/any"\nbackend.web.lines = ["server old old.invalid:80"]', ADMIN, id="host name"
        ),
    ],
)
def test_health_check_gets_a_new_host_only_if_the_servers_accept_it(host, port, text, expected):
    found = on_disk(rendered(host.generated(text, routes=ONE_ROUTE), port))
    site = host.generated(text, found, routes=TWO_ROUTES)
    assert check_headers(site) == {"Host": expected}
    warning = (
        f"backend web: the health check keeps 'Host: {SHOP}', because its servers are not known to pass it "
        f"with 'Host: {ADMIN}': to choose, set health_check_host and health_check_https in [lb.backend.web]"
    )
    assert site.warnings == ((warning,) if expected == SHOP else ())


def test_first_route_adds_no_host_header_that_the_servers_reject(host, port):
    found = on_disk(rendered(host.generated(health_check="/no-host"), port))
    site = host.generated("", found, health_check="/no-host", routes=ONE_ROUTE)
    assert check_headers(site) == {}
    assert site.renderer.config.backend["web"].health_check_host == ""  # None would mean the route's host
    assert "the health check keeps no headers" in site.warnings[0]


@pytest.mark.parametrize(("path", "headers"), [("/http", {}), ("/any", {"X-Forwarded-Proto": "https"})])
def test_https_changes_the_health_check_only_if_the_servers_accept_it(host, port, path, headers):
    found = on_disk(rendered(host.generated(health_check=path), port))
    assert check_headers(host.generated(host.https(), found, health_check=path)) == headers


@pytest.mark.parametrize(
    ("before", "after"),
    [
        pytest.param("", 'health_check = "/shop"', id="added"),
        pytest.param('health_check = "/shop"', "", id="removed"),
        pytest.param(
            'health_check = "/shop"',
            'health_check = "/shop"\nbackend.web.lines = ["http-check send hdr Host a.example"]',
            id="the operator's own request",
        ),
    ],
)
def test_no_headers_are_kept_unless_gossip_lb_writes_both_health_checks(host, port, before, after):
    found = on_disk(rendered(host.generated(before, routes=ONE_ROUTE), port))
    assert host.generated(after, found, routes=TWO_ROUTES).warnings == ()


def test_take_over_does_not_keep_the_headers_of_the_operators_health_check(host, port):
    own = f"{OWN}    option httpchk GET /no-host\n    server app {HOST}:{port} check\n"
    site = host.generated(
        "", on_disk(own.encode()), health_check="/no-host", routes=ONE_ROUTE, take_over=True
    )
    assert check_headers(site) == {"Host": SHOP}


def test_template_keeps_the_headers_that_its_servers_need(host, port):
    flags = {"template": template(host, PRINTS_RULES), "health_check": "/shop"}
    found = on_disk(rendered(host.generated(routes=ONE_ROUTE, **flags), port))
    site = host.generated("", found, routes=TWO_ROUTES, **flags)
    assert check_headers(site)["Host"] == SHOP
    assert len(site.warnings) == 1


def test_settings_that_the_template_does_not_print_get_a_warning(host):
    text = """
        backend.web.health_check = "/up"
        backend.web.health_check_https = true
        backend.app.eject = true
        haproxy.timeout_client = "9s"
    """
    path = template(host)
    unprinted = f"timeout_client has no effect: {path} does not print it"
    assert host.generated(text, template=path, backends=("web", "app")).warnings == (
        "health_check_host or health_check_https in [lb.backend.web] has no effect: "
        f"{path} does not print it",
        unprinted,
    )
    assert host.generated(text, template=template(host, PRINTS_RULES), backends=("web", "app")).warnings == (
        unprinted,
    )


def addresses(site) -> set[str]:
    return set(map(str, listeners(rendered(site))))


@pytest.mark.needs("ipv6")
@pytest.mark.parametrize("has_template", [False, True])
def test_port_includes_ipv6_unless_another_program_listens_there(host, has_template):
    with socket.create_server(("::1", 0), family=socket.AF_INET6) as other:
        taken = other.getsockname()[1]
        site = host.generated(listen=(":9", f":{taken}"), template=template(host) if has_template else None)
    assert addresses(site) == {"0.0.0.0:9", "[::]:9", f"0.0.0.0:{taken}"}
    assert site.warnings == (
        f"port {taken} serves only IPv4, because another program listens there: to silence this, listen on "
        f"0.0.0.0:{taken}",
    )


@pytest.mark.needs("ipv6")
def test_port_gets_no_ipv6_if_the_operator_listens_there(host):
    text = f"{TEMPLATE}frontend six\n    bind [::1]:82\n"
    listen = (":9", ":81", "[::1]:81", ":82", ":83")
    settings = host.settings(template=host.write("template.j2", text), listen=listen)
    other = IncludedFile(Path(host.write("other.cfg", "frontend other\n    bind [::1]:83\n")), b"")
    site = prepare_site(settings, NOTHING, previous=replace(host.in_place(), files=FileSet(below=(other,))))
    assert {each for each in addresses(site) if each.startswith("[::]")} == {"[::]:9"}


@pytest.mark.parametrize(
    "setting", ["error_page_503", "backend.web.maintenance = true\nbackend.web.maintenance_page"]
)
def test_served_page_outlives_its_file_but_must_have_existed(host, setting):
    page = Path(host.write("page.html", "<p>Sorry</p>"))
    text = f'{setting} = "{page}"'
    content = rendered(host.generated(text))
    assert b"<p>Sorry</p>" in content

    page.unlink()
    site = host.generated(text, on_disk(content))
    assert rendered(site) == content
    (warning,) = site.warnings
    assert warning.endswith("; the previous page is still served")
    with pytest.raises(ConfigError, match=r"cannot read .*page\.html"):
        host.generated(text)


def test_missing_maintenance_page_is_only_a_warning_while_it_is_not_served(host):
    (warning,) = host.generated(f'backend.web.maintenance_page = "{host.directory}/page.html"').warnings
    assert warning.endswith("; correct this before you set maintenance = true")


def marks_down(site) -> bool:
    return marks_down_on_error(parse_config(rendered(site)).proxies["web"])


@pytest.mark.haproxy
@pytest.mark.parametrize(("own_limit", "expected"), [(16_384, False), (16_386, True)])
def test_haproxy_that_is_not_running_will_get_the_descriptor_limit_of_this_process(
    host, monkeypatch, own_limit, expected
):
    monkeypatch.setattr("resource.getrlimit", lambda _: (1024, own_limit))
    assert marks_down(host.generated()) is expected


@pytest.mark.haproxy
def test_running_haproxy_shows_its_own_descriptor_limit(host, monkeypatch):
    monkeypatch.setattr("resource.getrlimit", lambda _: (1024, 524_288))
    with host.haproxy(prefix=("prlimit", "--nofile=700")):
        assert not marks_down(host.generated())


@pytest.mark.haproxy
@pytest.mark.parametrize(("first_limit", "later_limit"), [(4096, 524_288), (524_288, 4096)])
def test_haproxy_that_is_not_running_keeps_the_descriptor_limit_of_the_previous_file(
    host, monkeypatch, first_limit, later_limit
):
    monkeypatch.setattr("resource.getrlimit", lambda _: (1024, first_limit))
    previous = rendered(host.generated())
    monkeypatch.setattr("resource.getrlimit", lambda _: (1024, later_limit))
    assert rendered(host.generated(found=on_disk(previous))) == previous
