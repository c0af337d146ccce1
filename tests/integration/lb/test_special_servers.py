"""The recipes for special servers in docs/howto/haproxy.md work, apart from their addresses and paths."""

import ssl
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest

from tests.e2e.https.manual import HAPROXY, blocks
from tests.integration.lb.haproxy.configured_site import ConfiguredSite
from tests.support import haproxy_program
from tests.support.certificates import ROOT_CA, authority, issue
from tests.support.http_client import request
from tests.support.load import HTTP_PORT
from tests.support.real_haproxy import HOST
from tests.support.site import Site
from tests.support.waiting import accepts_connections, eventually

pytestmark = pytest.mark.haproxy

(WITHOUT_AGENT,) = blocks(HAPROXY, "Add a server without an agent")
(HTTPS,) = blocks(HAPROXY, "Use HTTPS to the application")
(LARGE_HEADERS,) = blocks(HAPROXY, "Allow large headers")
LARGE = "x" * 20_000


class Application(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(204)
        self.send_header("Padding", LARGE if self.path == "/large" else "")
        self.end_headers()


@pytest.fixture
def balancer(tmp_path):
    with Site(tmp_path) as site:
        started = site.add_balancer()
        eventually(lambda: accepts_connections(started.address, HTTP_PORT))
        yield started


@pytest.fixture
def serve(balancer, tmp_path):
    """Provide a function that starts an application, with HTTPS if it gets a certificate."""

    def start(certificate=None):
        server = stack.enter_context(ThreadingHTTPServer((balancer.address, 0), Application))
        if certificate:
            (tmp_path / "server.pem").write_bytes(certificate.combined)
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(tmp_path / "server.pem")
            server.socket = context.wrap_socket(server.socket, server_side=True)
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        stack.callback(server.shutdown)
        return server.server_address[1]

    with ExitStack() as stack:
        yield start


def apply(balancer, recipe):
    (balancer.folder / "ca.pem").write_bytes(ROOT_CA.pem)
    balancer.settings.write_text(recipe.replace("/etc/gossip", str(balancer.folder)))
    done = balancer.command("reload")
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def advertise(balancer, *ports):
    """Let the load balancer's own agent advertise the applications."""
    balancer.gossip("tags", "--set", f"svc.web={' '.join(map(str, ports))}").check_returncode()


def status_of(balancer, path="/", **headers):
    return request((balancer.address, HTTP_PORT), path, headers).status


def test_server_without_an_agent_serves_alone_and_next_to_a_member(balancer, serve):
    eventually(lambda: "state: empty" in balancer.status())
    apply(balancer, WITHOUT_AGENT.replace("10.0.0.9:8000", f"{balancer.address}:{serve()}"))
    eventually(lambda: status_of(balancer) == 204)
    eventually(lambda: "OK: web: 1 of 1 server healthy" in balancer.status(), what=balancer.status)
    assert "empty" not in balancer.status()
    advertise(balancer, serve())
    eventually(lambda: "2 of 2 servers healthy" in balancer.status(), what=balancer.status)


def test_https_accepts_only_the_right_name_and_authority(balancer, serve):
    names = "sni str(web.internal) check-sni web.internal"
    assert "ignores verifyhost" in apply(balancer, HTTPS.replace(names, "verifyhost web.internal"))
    assert "verifyhost" not in apply(balancer, HTTPS)
    right = serve(issue("web.internal"))
    wrong = serve(issue("other.internal")), serve(issue("web.internal", issuer=authority("other")))
    advertise(balancer, right, *wrong)
    eventually(lambda: balancer.ask_haproxy("show stat").count("L6RSP") == 2, what=balancer.status)
    eventually(lambda: "1 of 3 servers healthy" in balancer.status(), what=balancer.status)
    assert status_of(balancer) == 204


def test_https_for_grpc_negotiates_http_2(balancer, tmp_path):
    (tmp_path / "h2.pem").write_bytes(issue("web.internal").combined)
    with ConfiguredSite(tmp_path) as other:
        (tmp_path / "h2.cfg").write_text(
            f"frontend h2\n mode http\n bind {HOST}:{other.port} ssl crt {tmp_path}/h2.pem alpn h2\n"
            " http-request return status 204 if { fc_http_major 2 }\n"
        )
        other.run(haproxy_program.command_line(tmp_path / "h2.cfg"), other.port)
        apply(balancer, HTTPS.replace('"]', ' alpn h2"]') + 'health_check = ""')
        advertise(balancer, f"{HOST}:{other.port}")
        eventually(lambda: status_of(balancer) == 204, what=balancer.status)


def test_large_headers_pass_in_both_directions(balancer, serve):
    def statuses():
        return status_of(balancer, Padding=LARGE), status_of(balancer, "/large")

    advertise(balancer, serve())
    version = tuple(map(int, haproxy_program.version().split(".")))
    too_large = 431 if version >= (3, 2) else 400
    eventually(lambda: statuses() == (too_large, 502), what=statuses)
    apply(balancer, LARGE_HEADERS)
    eventually(lambda: statuses() == (204, 204))
