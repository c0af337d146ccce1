"""Tests for `gossip-lb demo`: its web server, load generator and log reader, and complete runs."""

import os
import signal
import subprocess
import sys
from functools import partial
from pathlib import Path
from random import Random

import pytest
import trio

from lb.cli import run as gossip_lb
from lb.demo import load as load_module
from lb.demo.cluster import LB, ChildProcesses, DemoCluster
from lb.demo.load import ClientConnection, Load, LoadTarget
from lb.demo.log_reader import LogReader
from lb.demo.runner import DemoRun, Screen, keep_command, run_demo, summary
from lb.demo.sandbox import NoFreeAddressesError, Sandbox, choose_block
from lb.demo.scenario import DemoScenario, ExpectationError, SummaryRow, inspection_commands
from lb.demo.timeline import Timeline, TimelineLine
from lb.demo.web import WebServer, serve_until_signal
from lb.haproxy.process.discovery import RECORD_NAME, ProcessRecord
from tests.integration.lb.demo.demo_harness import assert_no_process_is_left, demo, folder
from tests.support.paths import ROOT
from tests.support.real_haproxy import HOST, Gate, GatedServer, free_port, web_servers
from tests.support.waiting import TIMEOUT, eventually_async

__all__ = ["folder"]

REQUEST = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"


def quiet() -> Timeline:
    return Timeline(lambda line: None)


# --- the web server -----------------------------------------------------------------------------------------


async def answered(port: int, *, closes: bool = False) -> tuple[int, str, bool]:
    connection = ClientConnection(LoadTarget(HOST, port))
    try:
        return await connection.get(closes=closes)
    finally:
        connection.close()


@pytest.mark.trio
async def test_server_responds_with_its_name_and_supports_keep_alive() -> None:
    async with web_servers("web-1") as ports:
        connection = ClientConnection(LoadTarget(HOST, ports["web-1"]))
        assert await connection.get(closes=False) == (200, "web-1", True)
        assert await connection.get(closes=False) == (200, "web-1", True)
        assert await connection.get(closes=True) == (200, "web-1", False)
        connection.close()
        connection.close()


@pytest.mark.trio
@pytest.mark.parametrize(
    ("sent", "bodies"),
    [
        (b"OPTIONS * HTTP/1.0\r\n\r\n", [b"a\n"]),
        (b"HEAD / HTTP/1.0\r\n\r\n", [b""]),
        (b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\na b" + REQUEST, [b"a\n", b"a\n"]),
        (b"GET / HTTP/1.1\r\nHost: x\r\nUpgrade: x\r\n\r\n" + REQUEST, [b"a\n", b"a\n"]),
        (b"HELLO\r\n\r\n", []),
    ],
    ids=["probe", "HEAD", "body", "upgrade", "invalid"],
)
async def test_server_responds_once_to_each_valid_request(sent: bytes, bodies: list[bytes]) -> None:
    async with web_servers("a") as ports, await trio.open_tcp_stream(HOST, ports["a"]) as stream:
        await stream.send_all(sent)
        await stream.send_eof()
        _, *responses = b"".join([chunk async for chunk in stream]).split(b"HTTP/1.1 200 OK")
    assert [each.partition(b"\r\n\r\n")[2] for each in responses] == bodies


@pytest.mark.trio
async def test_server_counts_requests_and_reads_past_a_body_on_an_open_connection() -> None:
    server = WebServer("a")
    post = b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\na"
    async with trio.open_nursery() as nursery:
        port = await nursery.start(partial(server.run, HOST, 0))
        async with await trio.open_tcp_stream(HOST, port) as stream:
            await stream.send_all(post + REQUEST)
            received = b""
            with trio.fail_after(TIMEOUT):
                while received.count(b"\r\n\r\na\n") < 2:
                    received += await stream.receive_some()
                await stream.send_eof()
                assert await stream.receive_some() == b""
            server.stop()
    assert server.served == received.count(b"\r\nContent-Type: text/plain\r\n") == 2


@pytest.mark.trio
async def test_stopping_server_finishes_requests_and_closes_idle_connections() -> None:
    server = GatedServer("web-1", 0.0, gate := Gate())
    async with trio.open_nursery() as nursery:
        port = await nursery.start(partial(server.run, HOST, 0))
        idle = await trio.open_tcp_stream(HOST, port)
        busy = await trio.open_tcp_stream(HOST, port)
        await busy.send_all(REQUEST)
        await eventually_async(lambda: gate.requests and len(server._idle) == 1)
        server.stop()
        gate.open()
        assert await idle.receive_some(1) == b""
        assert b"Connection: close" in await busy.receive_some(1000)
    with pytest.raises(OSError, match=r"refused|all attempts"):
        await trio.open_tcp_stream(HOST, port)
    await idle.aclose()
    await busy.aclose()


@pytest.mark.trio
async def test_server_survives_disconnects_and_oversized_requests() -> None:
    async with web_servers("web-1", delay=0.05) as ports:
        for payload in (b"x" * 20_000, REQUEST):
            stream = await trio.open_tcp_stream(HOST, ports["web-1"])
            await stream.send_all(payload)
            stream.setsockopt(trio.socket.SOL_SOCKET, trio.socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
            await stream.aclose()
        assert (await answered(ports["web-1"]))[0] == 200


def test_server_process_exits_on_sigterm() -> None:
    port = free_port()
    command = [sys.executable, "-m", "lb.demo.web", "--bind", f"{HOST}:{port}", "--name", "x"]
    with subprocess.Popen(command) as process:
        try:
            trio.run(wait_until_serving, port)
            process.send_signal(signal.SIGTERM)
            assert process.wait(TIMEOUT) == 0
        finally:
            process.kill()


async def wait_until_serving(port: int) -> None:
    async def listens() -> bool:
        try:
            return (await answered(port))[0] == 200
        except OSError:
            return False

    await eventually_async(listens)


@pytest.mark.trio
async def test_server_serves_until_it_gets_a_signal() -> None:
    port = free_port()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(serve_until_signal, "web-1", HOST, port, 0.0)
        await wait_until_serving(port)
        os.kill(os.getpid(), signal.SIGTERM)


@pytest.mark.parametrize(
    ("bind", "code", "words"),
    [("x", 2, "is not HOST:PORT"), (f"{HOST}:PORT", 2, "is not"), ("", 1, "cannot")],
    ids=["no port", "port is no number", "address is taken"],
)
def test_server_reports_an_unusable_bind_address(bind: str, code: int, words: str) -> None:
    with trio_listener() as taken:
        command = [sys.executable, "-m", "lb.demo.web", "--bind", bind or taken, "--name", "x"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
    assert done.returncode == code
    assert words in done.stderr
    assert "Traceback" not in done.stderr


class trio_listener:  # noqa: N801 - used like a function
    """A context manager that occupies a port and returns its address."""

    def __enter__(self) -> str:
        import socket

        self._socket = socket.socket()
        self._socket.bind((HOST, 0))
        self._socket.listen()
        return f"{HOST}:{self._socket.getsockname()[1]}"

    def __exit__(self, *_: object) -> None:
        self._socket.close()


# --- the load -----------------------------------------------------------------------------------------------


@pytest.mark.trio
async def test_open_loop_keeps_its_rate_when_responses_are_slow() -> None:
    async with web_servers("web-1", gate=(gate := Gate())) as ports:
        load = Load(LoadTarget(HOST, ports["web-1"]))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(load.run_open_loop, 100.0, 0.3, Random(1))
            await eventually_async(lambda: gate.requests >= 20)
            load.stop()
            gate.open()
        assert load.tally.sent == load.tally.answered
        assert load.tally.failed == 0
        assert load.tally.by_server.keys() == {"web-1"}


@pytest.mark.trio
async def test_open_loop_counts_requests_over_the_limit_as_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(load_module, "MAX_IN_FLIGHT", 3)
    async with web_servers("web-1", delay=0.5) as ports:
        load = Load(LoadTarget(HOST, ports["web-1"]))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(load.run_open_loop, 1000.0, 0.0, Random(1))
            await eventually_async(lambda: load.tally.failures["too many in flight"] > 0)
            load.stop()
        assert load.tally.answered >= 3


@pytest.mark.trio
async def test_idle_connections_of_the_load_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(load_module, "MAX_IDLE", 1)
    async with web_servers("web-1", delay=0.05) as ports:
        load = Load(LoadTarget(HOST, ports["web-1"]))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(load.run_open_loop, 500.0, 0.0, Random(1))
            await eventually_async(lambda: load.tally.answered >= 30)
            assert len(load._idle) <= 1
            load.stop()
        assert load.tally.failed == 0


@pytest.mark.trio
async def test_post_states_that_its_body_is_empty() -> None:
    [listener] = await trio.open_tcp_listeners(0, host=HOST)
    connection = ClientConnection(LoadTarget(HOST, listener.socket.getsockname()[1], "POST"))
    async with listener, trio.open_nursery() as nursery:
        nursery.start_soon(partial(connection.get, closes=False))
        async with await listener.accept() as stream:
            request = await stream.receive_some()
            await stream.send_all(b"HTTP/1.1 204 No Content\r\n\r\n")
    connection.close()
    assert b"\r\nContent-Length: 0\r\n" in request


async def _serve_once(reply: bytes, port: int, task_status) -> None:
    async def handle(stream: trio.SocketStream) -> None:
        async with stream:
            await stream.receive_some(1000)
            if reply:
                await stream.send_all(reply)

    await trio.serve_tcp(handle, port, host=HOST, task_status=task_status)


@pytest.mark.trio
@pytest.mark.parametrize(
    ("reply", "reason"),
    [
        (b"", "connection closed before the response was complete"),
        (b"HTTP/1.1 503 No\r\nContent-Length: 2\r\n\r\nno", "status 503"),
        (
            b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nno",
            "connection closed before the response was complete",
        ),
        (b"x" * 20_000, "invalid response"),
        (b"HELLO\r\n\r\n", "invalid response"),
    ],
)
async def test_anything_but_a_complete_200_response_counts_as_failed(reply: bytes, reason: str) -> None:
    port = free_port()
    load = Load(LoadTarget(HOST, port))
    async with trio.open_nursery() as nursery:
        await nursery.start(_serve_once, reply, port)
        nursery.start_soon(partial(load.run_client, keep_alive=False, think=lambda: 0.01))
        await eventually_async(lambda: load.tally.failed >= 2)
        load.stop()
        await eventually_async(lambda: load.tally.sent == load.tally.failed)
        nursery.cancel_scope.cancel()
    assert set(load.tally.failures) == {reason}


@pytest.mark.trio
async def test_refused_connection_and_timeout_count_as_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    load = Load(LoadTarget(HOST, 1))
    await load._request(ClientConnection(LoadTarget(HOST, 1)), closes=True)
    monkeypatch.setattr(load_module, "REQUEST_TIMEOUT", 0.05)
    async with web_servers("web-1", delay=5.0) as ports:
        connection = ClientConnection(LoadTarget(HOST, ports["web-1"]))
        await load._request(connection, closes=True)
        connection.close()
    assert load.tally.failures["timed out"] == 1
    assert load.tally.failed == load.tally.sent == 2


@pytest.mark.trio
async def test_reset_connection_counts_as_failed() -> None:
    load = Load(LoadTarget(HOST, 1))

    class Broken(ClientConnection):
        async def get(self, *, closes: bool) -> tuple[int, str, bool]:
            raise trio.BrokenResourceError

    await load._request(Broken(LoadTarget(HOST, 1)), closes=True)
    assert load.tally.failures == {"connection lost": 1}


# --- sandbox and processes ---------------------------------------------------------------------------------


def test_sandbox_uses_a_free_address_block(tmp_path: Path) -> None:
    block = choose_block(Random(1))
    sandbox = Sandbox(block, tmp_path)
    assert sandbox.lb_host == f"127.0.{block}.1"
    assert sandbox.host(3) == f"127.0.{block}.13"
    assert sandbox.log("web-1") == tmp_path / "web-1.log"


def test_occupied_address_block_is_skipped(monkeypatch: pytest.MonkeyPatch) -> None:
    import socket

    first = Random(7).randrange(1, 255)
    with socket.socket() as taken:
        taken.bind((f"127.0.{first}.12", 7373))
        taken.listen()
        assert choose_block(Random(7)) != first

        class Stubborn(Random):
            def randrange(self, *_: int) -> int:  # type: ignore[override]
                return first

        with pytest.raises(NoFreeAddressesError, match=f"Address already in use .*127.0.{first}.x"):
            choose_block(Stubborn())


@pytest.mark.trio
async def test_stop_sends_sigterm_and_stop_all_sends_sigkill(tmp_path: Path) -> None:
    processes = ChildProcesses()
    await processes.start("gentle", ["sleep", "60"], tmp_path / "log")
    assert list(processes.by_name) == ["gentle"]
    assert await processes.stop("gentle")
    assert processes.by_name["gentle"].poll() == -signal.SIGTERM
    await processes.start("other", ["sleep", "60"], tmp_path / "log")
    processes.by_name["other"].send_signal(signal.SIGSTOP)
    await processes.stop_all()
    assert await processes.by_name["other"].wait() == -signal.SIGKILL


@pytest.mark.trio
async def test_stop_returns_false_if_the_process_ignores_sigterm(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lb.demo.cluster.STOP_TIMEOUT", 0.05)
    processes = ChildProcesses()
    script = f"trap '' TERM; touch {tmp_path / 'ready'}; while :; do sleep 1; done"
    await processes.start("stubborn", ["sh", "-c", script], tmp_path / "log")
    await eventually_async((tmp_path / "ready").exists)
    assert not await processes.stop("stubborn")
    await processes.stop_all()


# --- log reader, scenario, screen ---------------------------------------------------------------------------


def record(**fields: object) -> bytes:
    import json

    return json.dumps(fields).encode()


def test_log_reader_records_members_updates_and_errors() -> None:
    log_reader = LogReader(quiet())
    for line in (
        record(logger="gossip.agent", msg="agent running"),
        record(logger="gossip.agent", msg="member joined", member="lb"),
        record(logger="gossip.agent", msg="member joined", member="web-1"),
        record(logger="gossip.agent", msg="member suspected", member="web-1"),
        record(logger="gossip.agent", msg="member failed", member="web-1"),
        record(logger="gossip.agent", msg="something else"),
        record(logger="haproxy", msg="[WARNING]  (1) : Server web/web-1 is DOWN, reason: x"),
        record(logger="haproxy", msg="[WARNING]  (1) : Server web/web-2 is UP, reason: x"),
        record(logger="haproxy", msg="[NOTICE] (1) : New worker"),
        record(logger="lb", event="lb.swap", reason="web-1 arrived", took=0.1, added=2, removed=1),
        record(logger="lb", event="lb.server", server="web/web-1", state="drain"),
        record(logger="lb", event="lb.server", server="web/web-1", state="ready"),
        record(logger="lb", event="lb.refused", reason="no"),
        record(logger="lb", event="lb.alarm", msg="nothing to roll back to"),
        record(logger="lb", event="lb.state", msg="observing"),
        record(logger="lb", msg="other"),
        b"[1, 2]",
        b"Traceback",
        b"",
    ):
        log_reader.read(line)
    assert log_reader.is_running
    assert log_reader.status == {"lb": "alive", "web-1": "failed"}
    assert (
        log_reader.failed_at.keys() == log_reader.down_at.keys() == log_reader.drained_at.keys() == {"web-1"}
    )
    assert [(update.added, update.removed) for update in log_reader.updates] == [(2, 1)]
    assert log_reader.server_count == 1
    assert log_reader.config_errors == ["no", "nothing to roll back to"]
    assert log_reader.last_output == "Traceback"


def make_scenario(tmp_path: Path) -> tuple[DemoScenario, Load, LogReader]:
    timeline = quiet()
    log_reader = LogReader(timeline)
    load = Load(LoadTarget(HOST, 1))
    return (
        DemoScenario(DemoCluster(Sandbox(1, tmp_path), log_reader), load, log_reader, timeline),
        load,
        log_reader,
    )


def test_scenario_reports_rejected_configs_and_failed_requests(tmp_path: Path) -> None:
    scenario, load, log_reader = make_scenario(tmp_path)
    assert scenario.problems() == []
    load.tally.sent = 10
    load.tally.answered = 7
    load.tally.failures["status 503"] = 2
    log_reader.config_errors.append("no good")
    assert scenario.problems() == [
        "a configuration was rejected: no good",
        "2 of 10 requests failed: 2 x status 503",
        "1 requests neither succeeded nor failed",
    ]


@pytest.mark.trio
async def test_scenario_stops_when_an_expected_result_is_missing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    scenario, _, log_reader = make_scenario(tmp_path)
    scenario.servers = ("web-1",)
    monkeypatch.setattr("lb.demo.scenario.STEP_TIMEOUT", 0.1)
    with pytest.raises(ExpectationError, match=r"waited 0 s for HAProxy to apply"):
        await scenario._expect_servers()
    log_reader.has_ended = True
    log_reader.last_output = "boom"
    with pytest.raises(ExpectationError, match="the load balancer exited early: boom"):
        await scenario._expect_servers()


@pytest.mark.trio
async def test_scenario_skips_the_serf_step_without_serf(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lb.demo.scenario.has_serf", lambda: False)
    scenario, _, _ = make_scenario(tmp_path)
    await scenario._add_serf_host(6)
    assert scenario.results == [SummaryRow("add a Serf host", "skipped: serf is not installed")]


def test_inspection_commands_use_the_sandbox_addresses(tmp_path: Path) -> None:
    commands = inspection_commands(DemoCluster(Sandbox(9, tmp_path), LogReader(quiet())))
    assert commands[0].endswith(" members --rpc-addr 127.0.9.1:7373")
    subprocess.run(["sh", "-c", f"{commands[0]} --help"], env={"PATH": os.defpath}, check=True)


@pytest.mark.needs("make")
@pytest.mark.parametrize("variables", [{}, {"MAKELEVEL": "1"}])
def test_next_step_needs_no_virtual_environment_on_the_path(
    variables: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(os, "environ", variables)
        command = keep_command().replace("--keep", "--help")
    env = {"PATH": os.defpath, "MAKEFLAGS": "--dry-run"}
    shown = subprocess.check_output(["sh", "-c", command], cwd=ROOT, env=env, text=True)
    assert (".venv/bin/gossip-lb demo --help" if variables else "Usage: gossip-lb demo") in shown


def test_summary_starts_with_the_request_count_and_lists_problems(tmp_path: Path) -> None:
    _, load, _ = make_scenario(tmp_path)
    lines = summary([SummaryRow("web-3 killed", "x")], load.tally, 7, ["nothing works"])
    assert lines == [
        "requests             0 sent, 0 failed (slowest: 0 ms)",
        "web-3 killed         x",
        "haproxy.cfg updates  7",
        "DEMO FAILED: nothing works",
    ]


def test_line_of_the_timeline_is_aligned() -> None:
    assert str(TimelineLine(1.234, "lb", "swapped")) == "   1.23s  lb       swapped"


def test_screen_shows_members_load_and_events(tmp_path: Path) -> None:
    from rich.console import Console

    scenario, load, log_reader = make_scenario(tmp_path)
    scenario.step = "the step"
    scenario.servers = ("web-1",)
    log_reader.status.update({"lb": "alive", "web-1": "alive", "web-2": "failed"})
    load.tally.by_server["web-1"] = 100
    timeline = quiet()
    timeline.record("gossip", "web-2 failed")
    screen = Screen(scenario, log_reader, load.tally, timeline)
    screen._measure()
    console = Console(width=100, record=True, force_terminal=True, file=(tmp_path / "out").open("w"))
    console.print(screen.draw())
    text = console.export_text()
    console.file.close()
    for words in ("the step", "web-1", "server", "web-2", "failed", "0 requests sent, 0 failed", "█"):
        assert words in text
    assert "lb " not in text.split("requests sent")[0].replace("haproxy.cfg", "")


# --- the whole ----------------------------------------------------------------------------------------------


@pytest.mark.haproxy
@pytest.mark.parametrize(
    "step", ["start two web servers", pytest.param("run 'gossip deploy'", marks=pytest.mark.system)]
)
def test_interrupt_leaves_nothing_behind(folder: Path, step: str) -> None:
    with demo(folder) as process:
        assert process.stdout is not None
        for line in process.stdout:
            if step in line:
                break
        process.send_signal(signal.SIGINT)
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=60)
    assert process.returncode == 130
    assert_no_process_is_left(folder)
    assert list(folder.iterdir()) == []


@pytest.mark.haproxy
@pytest.mark.trio
async def test_cleanup_stops_haproxy_even_if_the_load_balancer_has_died(folder: Path) -> None:
    cluster = DemoCluster(Sandbox(choose_block(Random()), folder), LogReader(quiet()))
    async with trio.open_nursery() as nursery:
        try:
            await cluster.start_lb(nursery)
            await eventually_async(ProcessRecord(folder / RECORD_NAME).find)
            cluster._processes.by_name[LB].send_signal(signal.SIGKILL)
        finally:
            await cluster.stop_all()
    assert_no_process_is_left(folder)


@pytest.mark.haproxy
def test_demo_fails_if_the_load_balancer_cannot_start(
    folder: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("GOSSIP_LB_MIN_SERVERS", "nonsense")
    monkeypatch.setattr("tempfile.tempdir", str(folder))
    assert gossip_lb(["demo"]) == 1
    out = capsys.readouterr().out
    assert "DEMO FAILED: " in out
    assert "environment variable GOSSIP_LB_MIN_SERVERS: expected a whole number, got 'nonsense'" in out


def test_demo_without_haproxy_says_what_to_install(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("shutil.which", lambda _: None)
    assert run_demo(keep=False, rate=1.0, is_live=False) == 1
    assert "apt-get install haproxy" in capsys.readouterr().err


@pytest.mark.haproxy
def test_demo_reports_that_no_address_block_is_free(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def nothing_free(_rng: Random) -> int:
        raise NoFreeAddressesError("no block of loopback addresses is free: x")

    monkeypatch.setattr("lb.demo.runner.choose_block", nothing_free)
    assert run_demo(keep=False, rate=1.0, is_live=False) == 1
    assert "no block of loopback addresses is free" in capsys.readouterr().err


@pytest.mark.haproxy
def test_demo_fails_if_the_scenario_times_out(
    folder: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("lb.demo.runner.SCENARIO_TIMEOUT", 0.2)
    demo_run = DemoRun(Sandbox(choose_block(Random()), folder), is_live=False)
    assert trio.run(partial(demo_run.run, keep=False, rate=10.0)) == 1
    assert "DEMO FAILED: the scenario did not finish within" in capsys.readouterr().out
    assert_no_process_is_left(folder)


@pytest.mark.haproxy
def test_keep_leaves_the_cluster_running_until_interrupted(
    folder: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    async def run_no_steps(self: DemoScenario, _nursery: trio.Nursery, _start_load: object) -> None:
        self.step = "nothing"

    monkeypatch.setattr(DemoScenario, "run", run_no_steps)
    demo_run = DemoRun(Sandbox(choose_block(Random()), folder), is_live=True)

    async def run() -> int:
        codes: list[int] = []

        async def run_and_record_exit_code() -> None:
            codes.append(await demo_run.run(keep=True, rate=10.0))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(run_and_record_exit_code)
            await eventually_async(lambda: demo_run._is_over)
            await trio.testing.wait_all_tasks_blocked(0.1)
            os.kill(os.getpid(), signal.SIGINT)
        return codes[0]

    assert trio.run(run) == 0
    out = capsys.readouterr().out
    assert "gossip members --rpc-addr" in out
    assert "Press Ctrl-C to stop." in out
