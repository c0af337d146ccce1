"""What only a real ``gossip deploy`` process shows: signals, closed output, exit codes and real probes.

The agent runs in this process, and its load balancer gives one verdict to every question. The decisions of a
deploy are tested in tests/unit/deploy.
"""

import re
import signal
import subprocess
import sys
from contextlib import asynccontextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread
from types import SimpleNamespace

import pytest
import trio

from gossip.deploy_host.service_probe import listening_sockets, probe
from gossip.drain import hold_query
from gossip.drain.hold_query import Report, Verdict
from gossip.drain.protocol import TAG, VERSION
from tests.integration.agent.harness import eventually, join, running
from tests.support.isolation import free_block


@asynccontextmanager
async def site(verdict=Verdict.YES, services=("web",)):
    block = free_block()
    [listener] = await trio.open_tcp_listeners(0, host=f"{block}.1")
    tags = {f"svc.{name}": str(listener.socket.getsockname()[1]) for name in services}
    async with (
        listener,
        running("host", f"{block}.1", tags=tags) as host,
        running("lb", f"{block}.2", tags={TAG: VERSION}) as lb,
    ):
        made = SimpleNamespace(
            host=host, listener=listener, asked=[], is_unchanged=lambda: host.members()[0].tags == tags
        )

        def respond(query):
            made.asked.append(query)
            lb.queries.respond(query, hold_query.encode(Report(verdict, has_http_check=True)))

        lb.queries.respondents.append(respond)
        await join(host, lb)
        yield made


def deploy(made, *words):
    return [sys.executable, "-m", "gossip", "deploy", f"--rpc-addr={made.host.rpc_address}", *words]


async def start(made, *words):
    return await trio.lowlevel.open_process(
        deploy(made, *words), stdout=subprocess.PIPE, stderr=subprocess.PIPE
    )


async def close_output(process):
    await process.stdout.aclose()
    await process.stderr.aclose()


@pytest.mark.trio
@pytest.mark.parametrize(
    ("words", "code", "last_line"),
    [
        (["sh", "-c", "echo out; exit 7"], 7, "The command has run, and nothing stays drained."),
        (
            ["no-such-program"],
            127,
            "cannot run no-such-program: no such file or directory. Nothing was changed.",
        ),
        (["--release=<b>", "true"], 2, "with a letter or digit first, such as v42"),
    ],
)
async def test_the_exit_code_and_the_last_line_say_what_happened(words, code, last_line):
    async with site() as made:
        done = await trio.run_process(
            deploy(made, *words), check=False, capture_stdout=True, capture_stderr=True
        )
        assert (done.returncode, done.stdout) == (code, b"out\n" if code == 7 else b"")
        assert done.stderr.decode().lower().endswith(last_line.lower() + "\n")
        assert made.is_unchanged()


@pytest.mark.trio
async def test_a_deploy_inside_the_deploy_of_another_service_drains_its_own_service():
    async with site(services=("web", "api")) as made:
        inner = deploy(made, "--service=api", "true")
        done = await trio.run_process(deploy(made, "--service=web", *inner), check=False, capture_stderr=True)
        assert b"drain: taking api out of rotation" in done.stderr
        assert (done.returncode, made.is_unchanged()) == (0, True)


@pytest.mark.trio
async def test_sigterm_is_passed_on_to_the_command():
    async with site() as made:
        process = await start(made, "sh", "-c", "echo started; exec sleep 600")
        assert await process.stdout.receive_some() == b"started\n"
        process.send_signal(signal.SIGTERM)
        assert (await process.wait(), made.is_unchanged()) == (128 + signal.SIGTERM, True)
        await close_output(process)


@pytest.mark.trio
@pytest.mark.parametrize(
    "number", [signal.SIGHUP, signal.SIGINT, None], ids=["SIGHUP", "SIGINT", "closed output"]
)
async def test_a_waiting_deploy_ends_and_cleans_up(number):
    async with site(Verdict.QUEUED) as made:
        process = await start(made, "true")
        await eventually(lambda: made.asked, "the question for a turn")
        if number is not None:
            process.send_signal(number)
            await process.wait()
        await close_output(process)
        assert await process.wait() == {signal.SIGHUP: 143, signal.SIGINT: 130, None: 124}[number]
        assert made.is_unchanged()


@pytest.mark.trio
async def test_a_command_that_has_started_can_still_write_when_the_output_is_closed(tmp_path):
    script = (
        'echo started; for _ in $(seq 3000); do [ -e "$0" ] && break; sleep 0.02; done; seq 100000; seq 9 >&2'
    )
    async with site() as made:
        process = await start(made, "sh", "-ec", script, str(tmp_path / "closed"))
        assert await process.stdout.receive_some() == b"started\n"
        await close_output(process)
        (tmp_path / "closed").touch()
        assert (await process.wait(), made.is_unchanged()) == (0, True)


PAGES = {
    b"/": b"200 OK\r\n\r\n<script src=/a.js></script>",
    b"/moved": b"302 Found\r\nLocation: /elsewhere\r\n\r\n",
}


async def serve_pages(stream):
    async with stream:
        if request := await stream.receive_some():
            await stream.send_all(b"HTTP/1.1 " + PAGES.get(request.split()[1], b"404 X\r\n\r\n"))


@pytest.mark.trio
async def test_ready_shows_its_warning_and_a_remembered_success_does_not_cover_the_assets(
    tmp_path, monkeypatch
):
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    async with site() as made, trio.open_nursery() as nursery:
        await nursery.start(trio.serve_listeners, serve_pages, [made.listener])
        flags = ["--remember", "--check=/", "--check=/moved", f"--rpc-addr={made.host.rpc_address}"]
        command = [sys.executable, "-m", "gossip", "ready", *flags]
        first = await trio.run_process(command, capture_stderr=True)
        second = await trio.run_process([*command, "--check-assets"], check=False, capture_stderr=True)
        nursery.cancel_scope.cancel()
    assert re.search(b"warning: .* proves little", first.stderr)
    assert second.returncode == 1
    assert b"needs /a.js, which returns 404" in second.stderr


class SecureSite(BaseHTTPRequestHandler):
    """Responds as Django does with ALLOWED_HOSTS and SECURE_SSL_REDIRECT."""

    def do_GET(self):
        status = int(self.path[1:]) if self.headers["X-Forwarded-Proto"] == "https" else 301
        self.send_response(status if self.headers.get_all("Host") == ["shop"] else 400)
        self.end_headers()

    def log_message(self, *_words):
        pass


@pytest.fixture(scope="module")
def endpoint():
    with HTTPServer((f"{free_block()}.1", 0), SecureSite) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server.server_address
        server.shutdown()


SECURE = {"host": "shop", "x-forwarded-proto": "https"}


@pytest.mark.parametrize(
    ("check", "headers", "problem", "warning"),
    [
        ("", {}, "", ""),
        ("/200", SECURE, "", ""),
        ("http://shop/200", SECURE | {"host": "other"}, "", ""),
        ("/500", SECURE, "returns 500", ""),
        ("/404", SECURE, "returns 404", ""),
        ("/200", {}, "--check http://HOST/PATH", ""),
        ("/500", {"Host": "shop"}, "", "the redirect 301"),
        ("/200", {"Host": "shop\r\nA: b"}, "invalid header", ""),
    ],
)
def test_a_check_sends_the_load_balancers_headers_and_reports_a_redirect(
    endpoint, check, headers, problem, warning
):
    for found, expected in zip(probe(endpoint, check, headers)[:2], (problem, warning), strict=True):
        assert expected in found if expected else not found


def test_a_closed_port_is_not_ready_and_has_no_listener(endpoint):
    closed = endpoint[0].removesuffix(".1") + ".2", endpoint[1]
    assert probe(closed, "", {}, is_own=True).problem.startswith("nothing accepts connections")
    assert (len(listening_sockets(endpoint)), listening_sockets(closed)) == (1, frozenset())
