"""The tests' model of HAProxy's statistics agrees with the real HAProxy, and so do our readings of both."""

import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest
import trio

from gossip.deploy_host.real_host import run_blocking
from lb.haproxy.api import show_stat
from lb.haproxy.api.command_socket import CommandSocket
from lb.haproxy.api.observer import WorkerObserver
from lb.policy.view import RESPONSE_TIME_WINDOW
from tests.support import haproxy_program
from tests.support.exchanges.model import BACKEND, FRONTEND, NO_ROUTE, SAMPLES, Statistics
from tests.support.real_haproxy import HOST, free_port
from tests.support.waiting import TIMEOUT, Retry, eventually

pytestmark = pytest.mark.haproxy

CONFIG = """
global
    stats socket {socket} level admin
    log stdout format raw local0
    nbthread {groups}
    {thread_groups}
defaults
    mode http
    timeout connect 1m
    timeout client 1m
    timeout server 1m
frontend http
    {binds}
    log global
    log-format "%b %s %ST %Tr"
    http-request deny deny_status 503 if {{ path /deny/early/503 }}
    http-request deny if {{ path /deny/early }}
    http-request redirect location / if {{ path /moved }}
    use_backend no:route if {{ path /unrouted }}
    default_backend web
backend no:route
    http-request return status 404
backend web
    http-request deny deny_status 503 if {{ path /deny/503 }}
    http-request deny deny_status 429 if {{ path /deny }}
    http-request return status 503 if {{ path /maintenance }}
    server a {server}
"""
PROXIES = {row[0]: row for row in (FRONTEND, BACKEND, NO_ROUTE)}
OWN_PATHS = ("/deny/early/503", "/deny/early", "/moved", "/unrouted", "/deny/503", "/deny", "/maintenance")
SLOW = "/200/200"
SCRIPT = (
    *((0, path, 2) for path in OWN_PATHS),
    *((0, f"/{status}/0", 3) for status in (200, 302, 404, 500)),
    (0, SLOW, 40),
    (1, "/200/0", SAMPLES - 60),
    (0, "/200/0", 200),  # the server passes 512 responses, but no thread group of two does
    (1, "/200/0", 300),
    (0, SLOW, 40),
    (0, "/200/0", 400),
)
"""Each step has a thread group, a path such as ``/STATUS/MILLISECONDS``, and a number of requests."""


class Application(BaseHTTPRequestHandler):
    def do_GET(self):
        status, milliseconds = map(int, self.path.split("/")[1:])
        time.sleep(milliseconds / 1000)
        self.wfile.write(b"HTTP/1.1 %d \r\ncontent-length: 0\r\nconnection: close\r\n\r\n" % status)


class Site:
    """The real HAProxy and the model. The model gets each request's time from HAProxy's log."""

    def __init__(self, directory, groups):
        self.directory, self.ports = directory, [free_port() for _ in range(groups)]
        self.model, self.log = Statistics(), directory / "log"

    @contextmanager
    def running(self, server_port):
        groups, config = len(self.ports), self.directory / "haproxy.cfg"
        threads = [f" thread {number}/all" for number in range(1, groups + 1)] if groups > 1 else [""]
        binds = (f"bind {HOST}:{port}{each}" for port, each in zip(self.ports, threads, strict=True))
        config.write_text(
            CONFIG.format(
                socket=self.directory / "admin.sock",
                groups=groups,
                thread_groups=f"thread-groups {groups}" if groups > 1 else "",
                binds="\n    ".join(binds),
                server=f"{HOST}:{server_port}",
            )
        )
        with (
            self.log.open("w") as log,
            haproxy_program.running(haproxy_program.command_line(config), stdout=log),
        ):
            eventually(self._has_started)
            yield

    def _has_started(self):
        with socket.socket(socket.AF_UNIX) as admin:
            return admin.connect_ex(str(self.directory / "admin.sock")) == 0 and self.view()

    def view(self):
        admin = CommandSocket(self.directory / "admin.sock", TIMEOUT)
        return trio.run(lambda: WorkerObserver(admin).view())

    def play(self, group, path, count):
        def request(_):
            with socket.create_connection((HOST, self.ports[group % len(self.ports)]), TIMEOUT) as client:
                client.sendall(f"GET {path} HTTP/1.0\r\n\r\n".encode())
                while client.recv(1000):
                    pass

        with ThreadPoolExecutor(20 if path == SLOW else 1) as clients:
            list(clients.map(request, range(count)))
        done, counting_groups = self.model.requests, self.view().thread_groups
        eventually(lambda: self.log.read_text().count("\n") == done + count)
        for line in self.log.read_text().splitlines()[done:]:
            backend, server, status, milliseconds = line.split()
            where = "a" if server == "a" else PROXIES[backend]
            self.model.send(where, int(status), 1, int(milliseconds), "deny" in path, group % counting_groups)


def numbers(servers, backends):
    """Return every counter and average that the product reads."""
    fields = ("requests", "responses", "errors", "client_errors", "denied", "attempts", "response_time")
    return [{name: getattr(each, name) for name in fields} for each in servers.values()], backends


@pytest.fixture
def server_port():
    with ThreadingHTTPServer((HOST, 0), Application) as server:
        server.socket.listen(100)
        Thread(target=server.serve_forever).start()
        yield server.server_port
        server.shutdown()


@pytest.mark.parametrize("groups", [1, 2])
def test_model_has_the_counters_and_the_average_of_haproxy(tmp_path, server_port, groups):
    if groups > 1 and haproxy_program.version() == "2.6":
        pytest.skip("HAProxy 2.6 has no thread groups")
    site = Site(tmp_path, groups)
    with site.running(server_port):
        for step in SCRIPT:
            site.play(*step)
            expected = numbers(*run_blocking(show_stat.parse(site.model.table("a"))))
            for attempt in Retry():
                with attempt:
                    view = site.view()
                    assert numbers(view.servers, view.backends) == expected, step
                    assert view.requests >= site.model.requests
    assert RESPONSE_TIME_WINDOW == SAMPLES
