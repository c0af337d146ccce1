"""A real HAProxy redirects the routes that lead to a URL."""

import socket
import ssl

import pytest

from tests.e2e.https.manual import blocks
from tests.integration.lb.haproxy.configured_site import WAITING_AND_STICKY, ConfiguredSite
from tests.support.http_client import request
from tests.support.real_haproxy import HOST
from tests.support.waiting import TIMEOUT

pytestmark = pytest.mark.haproxy


@pytest.fixture
def site(tmp_path):
    with ConfiguredSite(tmp_path) as site:
        yield site


ROUTES = """"www.example.com/api" = "shop"
"example.com/docs" = "http://docs.example.org:8000/"
"*.example.com" = "https://example.com/caf%C3%A9"
"""
LOCATIONS = {
    ("www.example.com", "/a%20b?c=d"): "https://example.com/a%20b?c=d",
    ("WWW.example.com.:80", "//other.example/"): "https://example.com//other.example/",
    ("www.example.com", "http://www.example.com/a?b"): "https://example.com/a?b",
    ("www.example.com", "/api/x"): "https://www.example.com/api/x",
    ("www.example.com", "/.well-known/acme-challenge/token"): None,
    ("www.example.com", "@other.example/"): None,
    ("www.example.com", ".other.example"): None,
    ("blog.example.com", "/a"): "https://example.com/caf%C3%A9/a",
    ("example.com", "/docs/a"): "http://docs.example.org:8000/docs/a",
    ("example.org", "/"): None,
}


@pytest.mark.parametrize("level", ["admin", "user"], ids=["map", "a rule for each route"])
def test_the_most_specific_route_redirects_in_one_hop(site, level):
    socket_line = f'[lb.haproxy]\nglobal_lines = ["stats socket {site.directory}/s level {level}"]'
    https = site.https("example.com", "www.example.com") | {"HTTPS_REDIRECT_PORT": "443"}
    (redirect,) = blocks("howto/routes.md", "Redirect a host")
    site.start(redirect + ROUTES + socket_line, **https, **WAITING_AND_STICKY)
    found = {(host, target): site.get(target, host=host).getheader("Location") for host, target in LOCATIONS}
    assert found == LOCATIONS
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    for target, status in {"/a": 308, "/api": 200, "/.well-known/acme-challenge/token": 404}.items():
        secured = context.wrap_socket(socket.create_connection((HOST, site.https_port), TIMEOUT))
        assert request(("www.example.com", 80), target, over=secured).status == status


def test_all_other_hosts_can_be_redirected(site):
    site.start("", ROUTES="example.com=web,*=https://example.com")
    assert site.get("/").status == 200
    assert site.get("/a", host="other.example").getheader("Location") == "https://example.com/a"
