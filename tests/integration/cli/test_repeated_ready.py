"""A repeated ``gossip ready --remember``, and its HTTP request."""

import socket
import subprocess
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

import pytest

from gossip.deploy.ready import Confirmation, Probe
from gossip.deploy_host.confirmation_file import (
    REJECTION_TIME,
    Rejection,
    link_command_line,
    load_verdict,
    save_verdict,
)
from gossip.deploy_host.repeated_ready import repeat_check, state_path
from gossip.deploy_host.service_probe import probe
from gossip.system.http_check import MAX_HEAD_BYTES, CheckRequest
from tests.support.paths import ROOT

ARGUMENTS = ["ready", "--remember", "--soak", "10s", "--check", "/health"]


class Server:
    """Answers every request with `response`."""

    def __init__(self, listener):
        self.listener = listener
        self.endpoint = listener.getsockname()
        self.response = b"HTTP/1.1 200 OK\r\n\r\n"
        self.requests = []
        self.allowed_host = b""

    def serve(self):
        with suppress(OSError):
            while True:
                with self.listener.accept()[0] as connection:
                    self.requests.append(connection.recv(4096))
                    is_allowed = self.allowed_host in self.requests[-1]
                    connection.sendall(self.response if is_allowed else b"HTTP/1.1 400 Bad Request\r\n\r\n")


@pytest.fixture
def server():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        made = Server(listener)
        thread = threading.Thread(target=made.serve)
        thread.start()
        yield made
        listener.shutdown(socket.SHUT_RDWR)
        thread.join()


@pytest.fixture
def saved(server, tmp_path, monkeypatch):
    """The file of an earlier success of `ARGUMENTS`."""
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setattr(sys, "argv", ["gossip", *ARGUMENTS])
    path = Path(state_path("web", ".json"))
    probes = (Probe(*server.endpoint, ("/health",), {"host": "shop"}),)
    save_verdict(path, Confirmation("web in rotation at lb", server.endpoint[0], probes))
    link_command_line(path)
    return path


@pytest.mark.parametrize(
    ("allowed", "check", "headers", "passes"),
    [
        (b"localhost", "/", {}, True),
        (b"127.0.0.1", "/", {}, True),
        (b"shop", "/", {}, False),
        (b"localhost", "http://shop/", {}, False),
        (b"localhost", "/", {"host": "shop"}, False),
    ],
)
def test_check_without_a_host_name_tries_localhost_too(saved, server, allowed, check, headers, passes):
    server.allowed_host = allowed
    assert (not probe(server.endpoint, check, headers).problem) is passes
    save_verdict(saved, Confirmation("", probes=(Probe(*server.endpoint, (check,), headers),)))
    assert repeat_check() is passes


def test_rejected_check_names_the_last_host_that_it_sent(server):
    server.allowed_host = b"shop"
    assert "returns 400 for the Host localhost " in probe(server.endpoint, "/", {}).problem


def test_repeated_check_sends_its_request_without_importing_a_slow_module(saved, server):
    code = """import sys
sys.path.insert(0, sys.argv.pop(1))
sys.modules |= dict.fromkeys(["collections", "enum", "re", "typing", "encodings.idna"])  # their import fails
from gossip.cli.main import main
main()"""
    output = subprocess.check_output([sys.executable, "-IS", "-c", code, ROOT, *ARGUMENTS], text=True)
    assert output == "ready: the local check passes (at the first success: web in rotation at lb)\n"
    assert server.requests == [b"GET /health HTTP/1.1\r\nHost: shop\r\nUser-Agent: gossip-deploy\r\n\r\n"]


@pytest.mark.parametrize("change", ["status", "arguments", "agent", "permissions"])
def test_any_change_leaves_the_check_to_the_full_command(saved, server, monkeypatch, change):
    assert repeat_check()
    match change:
        case "status":
            server.response = b"HTTP/1.1 500 Error\r\n\r\n"
        case "arguments":
            sys.argv.remove("--remember")
        case "agent":
            monkeypatch.setenv("SERF_RPC_ADDR", "unix:/other")
        case "permissions":
            saved.parent.chmod(0o777)
    assert not repeat_check()


@pytest.mark.parametrize(
    ("response", "problem"),
    [
        (b"HTTP/1.0 200\n\nbody\n\n", ""),
        (b"HTTP/1.0 200 OK\r\n", ""),
        (b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 503 No\r\n\r\n", "returns 503"),
        (b"", "without a response"),
        (b"220 200 mail\r\n", "not HTTP"),
        (b"HTTP/1.1 2000\r\n\r\n", "not HTTP"),
        pytest.param(b"HTTP/1.1 200 " + b"x" * MAX_HEAD_BYTES, "not HTTP", id="endless"),
    ],
)
def test_check_judges_the_final_response(server, response, problem):
    server.response = response
    found = probe(server.endpoint, "/", {}).problem
    assert (bool(found), found.endswith(problem)) == (bool(problem), True), found


@pytest.mark.parametrize(
    ("check", "host", "path"),
    [("/a/b?to=http://c#d", "[::1]", "/a/b?to=http://c"), ("http://shop:81?a=/", "shop:81", "/?a=/")],
)
def test_check_is_a_path_or_a_url(check, host, path):
    request = CheckRequest(("::1", 80), check, {})
    assert (request.headers["Host"], request.path) == (host, path)


def test_failed_soak_counts_until_it_expires(saved):
    rejection = Rejection("the soak failed", time.monotonic())
    save_verdict(saved, rejection)
    assert (load_verdict(saved), repeat_check()) == (rejection, False)
    save_verdict(saved, Rejection(rejection.reason, rejection.at - REJECTION_TIME))
    assert load_verdict(saved) is None


@pytest.mark.parametrize("wait", [["--wait", "20s"], ["--wait=20s"]])
def test_success_with_wait_is_repeated_with_and_without_it(saved, wait):
    sys.argv[1:] = ["ready", *wait, "--remember"]
    link_command_line(saved)
    assert repeat_check()
    sys.argv[1:] = ["ready", "--remember"]
    assert repeat_check()
