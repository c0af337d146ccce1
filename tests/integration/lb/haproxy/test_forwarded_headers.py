"""An application gets forwarded headers only from HAProxy, the operator's lines and trusted proxies.

A test chooses the peer's address with a PROXY header, so that it needs no public address of its own.
"""

import json
import socket
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from lb.haproxy.render.renderer import default_template
from tests.e2e.https.manual import HAPROXY, blocks
from tests.integration.lb.haproxy.configured_site import ConfiguredSite
from tests.support import http_client
from tests.support.real_haproxy import HOST
from tests.support.rendering import RELEASED_TEMPLATE
from tests.support.waiting import TIMEOUT

pytestmark = pytest.mark.haproxy

PUBLIC, CDN, FORGED_ADDRESS = "203.0.113.7", "198.51.100.9", "192.0.2.66"
PRIVATE = ("10.1.2.3", "172.17.0.1", "192.168.1.1", "100.64.0.1", "169.254.0.1", "127.0.0.9", "fd00::1")
FORWARDED = {
    "x-forwarded-for": FORGED_ADDRESS,
    "x-forwarded-proto": "https",
    "x-forwarded-host": "evil.example",
    "x-forwarded-prefix": "/evil",
    "forwarded": f"for={FORGED_ADDRESS}",
    "x-real-ip": FORGED_ADDRESS,
}
MISSPELLED = dict.fromkeys(
    ("X_Forwarded_For", "X-Forwarded_For", "x_forwarded-proto", "X.Forwarded.Host", "X_Real_IP", "X-Real_IP"),
    FORGED_ADDRESS,
)
UNRELATED = {"x_api_key": "key", "x-real-ip-range": "a", "forwarded-by": "b", "x-original-forwarded-for": "c"}
SENT = {name.title(): value for name, value in FORWARDED.items()} | MISSPELLED | UNRELATED
LISTED = {"TRUSTED_PROXIES": "198.51.100.0/24"}
ABOVE_RULES = "{% for rule in frontend.rules %}"


class Echo(BaseHTTPRequestHandler):
    def do_GET(self):
        names = {name.lower() for name in self.headers} - {"host", "accept-encoding", "connection"}
        body = json.dumps({name: " | ".join(self.headers.get_all(name)) for name in names}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class EchoSite(ConfiguredSite):
    def serve(self, text="", template=None, *, has_https=False, **variables):
        server = self.enter_context(ThreadingHTTPServer((HOST, 0), Echo))
        server.handle_error = lambda *_: None  # HAProxy resets the connections of its health checks
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        self.callback(server.shutdown)
        if template:
            (self.directory / "template").write_text(template)
            variables["TEMPLATE"] = str(self.directory / "template")
        variables |= self.https("other.example") if has_https else {}
        self.start(text, {"web": server.server_address[1]}, **variables)

    def received(self, peer, headers=SENT):
        """Return the headers that the application gets, or the status if HAProxy responds."""
        with socket.create_connection((HOST, self.port), TIMEOUT) as connection:
            family, own = ("TCP6", "::1") if ":" in peer else ("TCP4", HOST)
            connection.sendall(f"PROXY {family} {peer} {own} 1234 80\r\n".encode())
            status, _, body = http_client.request((HOST, self.port), "/", headers, over=connection)
        return json.loads(body) if status == 200 else status


@pytest.fixture
def site(tmp_path):
    with EchoSite(tmp_path) as site:
        yield site


def start(site, *arguments, **variables):
    site.serve(*arguments, PROXY_PROTOCOL_FROM="127.0.0.0/8", **variables)


def replaced(peer):
    return {"x-forwarded-for": peer, "x-forwarded-proto": "http"} | UNRELATED


def kept(peer):
    return FORWARDED | {"x-forwarded-for": f"{FORGED_ADDRESS}, {peer}"} | UNRELATED


def with_lines_above(*lines):
    """Return a template that expects a PROXY header, and has the operator's `lines` above gossip-lb's."""
    own = "".join(f"    http-request {line}\n" for line in lines)
    expect = "    tcp-request connection expect-proxy layer4\n"
    return default_template().replace(ABOVE_RULES, expect + own + ABOVE_RULES)


@pytest.mark.parametrize("template", [None, RELEASED_TEMPLATE.read_text()], ids=["built-in", "last release"])
def test_without_https_and_a_list_only_private_peers_are_trusted(site, template):
    start(site, "", template)
    for peer in (PUBLIC, "172.32.0.1", "2001:db8::1"):
        assert site.received(peer) == replaced(peer)
    for peer in PRIVATE:
        assert site.received(peer) == kept(peer)


def test_each_forged_header_is_removed_if_it_comes_alone(site):
    start(site)
    for name, value in (FORWARDED | MISSPELLED).items():
        received = site.received(PUBLIC, {name.title(): value})
        assert received == {"x-forwarded-for": PUBLIC, "x-forwarded-proto": "http"}, name


def test_with_https_and_no_list_no_peer_is_trusted(site):
    start(site, has_https=True)
    for peer in (PUBLIC, *PRIVATE):
        assert site.received(peer) == replaced(peer)


@pytest.mark.parametrize("has_https", [False, True])
def test_with_a_list_only_its_peers_are_trusted(site, has_https):
    start(site, has_https=has_https, WAIT_FOR_SERVER="30s", **LISTED)
    assert site.received(CDN) == kept(CDN)
    for peer in (PUBLIC, *PRIVATE):
        assert site.received(peer) == replaced(peer)


def test_client_behind_dockers_proxy_cannot_pass_an_address_list(site):
    start(site, blocks(HAPROXY, "Restrict addresses")[0])
    assert site.received("172.17.0.1") == 403
    assert site.received(FORGED_ADDRESS) == replaced(FORGED_ADDRESS)


def test_lines_of_a_backend_set_headers_and_read_the_clients_address(site):
    lines = ["http-request set-header X-Real-IP %[req.hdr(x-forwarded-for)]"]
    lines += [
        "http-request set-header X-Forwarded-Proto https",
        "http-request set-header X_Forwarded_Own yes",
    ]
    start(site, f"[lb.backend.web]\nlines = {json.dumps(lines)}")
    own = {"x-real-ip": PUBLIC, "x-forwarded-proto": "https", "x_forwarded_own": "yes"}
    assert site.received(PUBLIC) == replaced(PUBLIC) | own


@pytest.mark.parametrize("option", ["option forwardfor", "option forwardfor if-none"])
def test_own_forwardfor_is_not_repeated(site, option):
    start(site, f'[lb.haproxy]\ndefaults_lines = ["{option}"]')
    assert site.received(PUBLIC) == replaced(PUBLIC)


@pytest.mark.parametrize(("has_https", "scheme"), [(False, "https"), (True, "http")])
def test_headers_that_a_template_sets_above_our_rules_stay(site, has_https, scheme):
    lines = "add-header X-Real-IP %[src]", "set-header X-Forwarded-Proto https"
    template = with_lines_above(*lines, "set-header X-Seen %[req.hdr(x-forwarded-host)]")
    site.serve("", template, has_https=has_https)
    own = {"x-real-ip": PUBLIC, "x-forwarded-proto": scheme, "x-seen": "evil.example"}
    assert site.received(PUBLIC) == replaced(PUBLIC) | own


def test_template_that_replaces_the_source_still_trusts_its_private_proxy(site):
    template = with_lines_above("set-src req.hdr_ip(x-forwarded-for)")
    site.serve("", template.replace("    tcp-request connection expect-proxy layer4\n", ""))
    assert json.loads(site.get("/", f"X-Forwarded-For: {PUBLIC}", "X-Forwarded-Proto: https").body) == {
        "x-forwarded-for": f"{PUBLIC}, {PUBLIC}",
        "x-forwarded-proto": "https",
    }


def test_proxy_on_a_unix_socket_is_trusted_without_https(site):
    path = site.directory / "http"
    site.serve("", default_template().replace(ABOVE_RULES, f"    bind {path}\n{ABOVE_RULES}"))
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(TIMEOUT)
        connection.connect(str(path))
        response = http_client.request((HOST, site.port), "/", FORWARDED, over=connection)
    assert json.loads(response.body)["x-forwarded-proto"] == "https"
