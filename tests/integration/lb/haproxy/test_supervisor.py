"""The supervisor starts, restarts and adopts HAProxy. HAProxy outlives it and stops only on request."""

import logging
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from lb.haproxy.api.command_socket import CommandSocket, HAProxyError
from lb.haproxy.api.master import Master
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.process.discovery import RECORD_NAME, ProcessRecord
from lb.haproxy.process.master_process import MAX_LINE_BYTES, haproxy_command
from lb.haproxy.process.supervisor import ConflictingHAProxyError, Supervisor
from tests.support.real_haproxy import HAProxySite, is_alive
from tests.support.waiting import eventually_async

pytestmark = pytest.mark.trio


def make_supervisor(tmp_path: Path, command: Sequence[str], stop_timeout: float = 5.0) -> Supervisor:
    master = Master(CommandSocket(tmp_path / "nobody"))
    return Supervisor(command, tmp_path / "cfg", master, ProcessRecord(tmp_path / RECORD_NAME), stop_timeout)


def script(tmp_path: Path, text: str) -> tuple[str, ...]:
    """Return a command line for a script that appears to load the configuration file."""
    return ("sh", "-c", text, "sh", "-f", str(tmp_path / "cfg"))


@asynccontextmanager
async def supervised(supervisor: Supervisor) -> AsyncIterator[Supervisor]:
    """Run `supervisor` for the duration of the block. The supervised process keeps running afterwards."""
    async with trio.open_nursery() as nursery:
        await nursery.start(supervisor.run)
        try:
            yield supervisor
        finally:
            nursery.cancel_scope.cancel()


@contextmanager
def ended(*command: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run a command for the duration of the block, then kill it."""
    process = subprocess.Popen(command, stderr=subprocess.DEVNULL)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


@asynccontextmanager
async def external_haproxy(
    site: HAProxySite, config: Path | None = None
) -> AsyncIterator[subprocess.Popen[bytes]]:
    """Run an HAProxy that gossip-lb did not start."""
    site.config.write_bytes(site.content({}))
    site.haproxy.reset_state_file()
    command = haproxy_command("haproxy", config or site.config, site.sockets.master)
    with ended(*command) as process:
        await eventually_async(site.haproxy.processes)
        yield process


@pytest.mark.haproxy
async def test_stop_ends_the_master_and_its_worker(tmp_path: Path) -> None:
    site = HAProxySite(tmp_path)
    async with site.running(site.content({})):
        found = await site.haproxy.master.processes()
        assert found.worker is not None
        assert is_alive(found.master)
        assert is_alive(found.worker)
    assert not is_alive(found.master)
    await eventually_async(lambda: not is_alive(found.worker))


@pytest.mark.haproxy
async def test_killed_haproxy_is_restarted(tmp_path: Path) -> None:
    site = HAProxySite(tmp_path)
    content = site.content({})
    async with site.running(content) as supervisor:
        first = await site.haproxy.master.processes()
        os.kill(first.master, signal.SIGKILL)
        await eventually_async(lambda: supervisor.starts == 2)
        await site.haproxy.confirm(parse_config(content), trio.current_time() + 20)
        assert first.worker is not None
        await eventually_async(lambda: not is_alive(first.worker))


@pytest.mark.haproxy
async def test_haproxy_outlives_its_supervisor_and_the_next_one_adopts_restarts_and_stops_it(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    site = HAProxySite(tmp_path)
    site.config.write_bytes(site.content({}))
    site.haproxy.reset_state_file()
    async with supervised(site.supervisor()) as first:
        await eventually_async(site.haproxy.processes)
        before = await site.haproxy.master.processes()
    assert await site.haproxy.processes() == before
    async with supervised(site.supervisor()) as second:
        assert (second.is_adopted, second.starts, second.pid) == (True, 0, first.pid)
        caplog.set_level("DEBUG", "haproxy")
        await site.haproxy.master.reload(trio.current_time() + 20)
        await eventually_async(lambda: any("Loading success" in message for message in caplog.messages))
        os.kill(before.master, signal.SIGKILL)
        await eventually_async(lambda: second.starts == 1)
        await eventually_async(site.haproxy.processes)
    third = site.supervisor()
    assert await third.stop() == second.pid
    assert await site.haproxy.processes() is None
    assert await third.stop() is None


@pytest.mark.haproxy
async def test_restarted_supervisor_keeps_its_current_haproxy(tmp_path: Path) -> None:
    site = HAProxySite(tmp_path)
    site.config.write_bytes(site.content({}))
    site.haproxy.reset_state_file()
    supervisor = site.supervisor()
    async with supervised(supervisor):
        await eventually_async(site.haproxy.processes)
        pid = supervisor.pid
    async with supervised(supervisor):
        assert (supervisor.pid, supervisor.starts) == (pid, 1)
    assert await supervisor.stop() == pid


@pytest.mark.haproxy
async def test_daemon_keyword_does_not_send_haproxy_into_the_background(tmp_path: Path) -> None:
    site = HAProxySite(tmp_path)
    async with site.running(site.content({}).replace(b"\nglobal\n", b"\nglobal\n    daemon\n")) as supervisor:
        assert (await site.haproxy.master.processes()).master == supervisor.pid
        assert supervisor.starts == 1


@pytest.mark.haproxy
async def test_external_haproxy_is_adopted_and_neither_stopped_nor_duplicated(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    site = HAProxySite(tmp_path)
    async with external_haproxy(site) as process:
        supervisor = site.supervisor()
        async with supervised(supervisor):
            assert (supervisor.is_adopted, supervisor.pid) == (True, process.pid)
            assert await supervisor.stop() is None
            process.kill()
            process.wait()
            await eventually_async(lambda: any("waiting for it to come back" in m for m in caplog.messages))
            assert supervisor.starts == 0
        assert await supervisor.stop() is None


@pytest.mark.haproxy
async def test_external_haproxy_that_is_not_restarted_is_replaced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lb.haproxy.process.supervisor.EXTERNAL_RESTART_GRACE", 0.0)
    site = HAProxySite(tmp_path)
    supervisor = site.supervisor()
    async with external_haproxy(site) as process, supervised(supervisor):
        process.kill()
        process.wait()
        await eventually_async(lambda: supervisor.starts == 1)
        await eventually_async(site.haproxy.processes)
    assert await supervisor.stop() is not None


@pytest.mark.haproxy
async def test_haproxy_that_loads_another_file_is_rejected_with_a_hint(tmp_path: Path) -> None:
    site = HAProxySite(tmp_path)
    other = tmp_path / "other.cfg"
    other.write_bytes(site.content({}))
    async with external_haproxy(site, other) as process:
        with pytest.raises(ConflictingHAProxyError) as caught:
            await site.supervisor().check()
        assert process.poll() is None
    assert str(caught.value) == (
        f"haproxy process {process.pid} on {site.sockets.master} reads {other}, not {site.config}: stop it, "
        "or give gossip-lb different sockets (--master-socket, --admin-socket)"
    )


@pytest.mark.haproxy
@pytest.mark.needs("netns")
async def test_haproxy_in_another_pid_namespace_is_rejected(tmp_path: Path) -> None:
    site = HAProxySite(tmp_path)
    site.config.write_bytes(site.content({}))
    site.haproxy.reset_state_file()
    command = haproxy_command("haproxy", site.config, site.sockets.master)
    with ended("unshare", "-p", "-f", "--kill-child", *command):
        await eventually_async(site.haproxy.processes)
        with pytest.raises(
            ConflictingHAProxyError, match=r"belongs to another container or user: attach to it"
        ):
            await site.supervisor().check()


async def test_master_that_is_executing_itself_is_no_conflict(tmp_path: Path) -> None:
    """HAProxy does that at its start and at each reload, and changes the length of its command line."""
    config, program = tmp_path / "cfg", tmp_path / "master"
    program.write_text(
        f'if [ "$1" = -f ]; then exec sh "$0" -sf {"1" * 200} -f {config}; fi\nexec sh "$0" -f {config}\n'
    )
    supervisor = make_supervisor(tmp_path, ["/no/second/master"])
    with ended("sh", str(program), "-f", str(config)) as master:
        record = ProcessRecord(tmp_path / RECORD_NAME)
        record.write(master.pid)
        for _ in range(500):
            await supervisor.check()
            assert record.find().files == (config,)


@pytest.mark.haproxy
async def test_hung_recorded_haproxy_is_adopted_instead_of_duplicated(tmp_path: Path) -> None:
    site = HAProxySite(tmp_path)
    async with site.running(site.content({})) as first:
        assert first.pid is not None
        os.kill(first.pid, signal.SIGSTOP)
        try:
            async with supervised(site.supervisor()) as second:
                assert (second.pid, second.starts) == (first.pid, 0)
        finally:
            os.kill(first.pid, signal.SIGCONT)


async def test_check_detects_a_missing_program(tmp_path: Path) -> None:
    with pytest.raises(HAProxyError, match=r"cannot start /no/such/haproxy: no such program"):
        await make_supervisor(tmp_path, ("/no/such/haproxy",)).check()
    await make_supervisor(tmp_path, ("true",)).check()


class Errors(logging.Handler):
    """Collects error log records, and sets `enough` once `wanted` records have arrived."""

    def __init__(self, wanted: int) -> None:
        super().__init__(logging.ERROR)
        self.records: list[logging.LogRecord] = []
        self.enough = trio.Event()
        self._wanted = wanted

    def emit(self, record: logging.LogRecord) -> None:
        self.records.append(record)
        if len(self.records) == self._wanted:
            self.enough.set()

    async def of(self, supervisor: Supervisor) -> list[logging.LogRecord]:
        """Run `supervisor` until it has logged the wanted number of errors."""
        log = logging.getLogger("lb.haproxy.supervisor")
        log.addHandler(self)
        try:
            async with supervised(supervisor):
                await self.enough.wait()  # no timeout, so that virtual time passes only between restarts
        finally:
            log.removeHandler(self)
        await supervisor.stop()
        return self.records


async def test_restarts_back_off(tmp_path: Path, autojump_clock: MockClock) -> None:
    say = 'echo "[ALERT] ($$) : first"; echo "[ALERT] ($$) : second"; exit 3'
    exits = await Errors(8).of(make_supervisor(tmp_path, script(tmp_path, say)))
    assert [record.delay for record in exits[:8]] == [0.5, 1, 2, 4, 8, 16, 30, 30]
    assert {(record.status, record.reason) for record in exits[:8]} == {(3, "first")}


@pytest.mark.parametrize(
    ("lines", "reason"),
    [
        (["[ALERT] ($$) : old", "[NOTICE] ($$) : reloading", "[ALERT] ($$) : new"], "new"),
        (["[ALERT] ($$) : first", "[NOTICE] (0) : config : x", "[ALERT] ($$) : second"], "first"),
        (["[ALERT] (0) : config : a typo", "[WARNING] ($$) : exiting"], "config : a typo"),
        (["[ALERT] (0) : backend has no server"], ""),
    ],
)
async def test_exit_is_explained_by_the_first_alert_of_the_last_failure(tmp_path, lines, reason) -> None:
    say = 'printf "{}"; kill -9 $$'.format("\\n".join(lines))  # the last line is incomplete
    first, *_ = await Errors(1).of(make_supervisor(tmp_path, script(tmp_path, say)))
    assert (first.status, first.reason) == (-signal.SIGKILL, reason)


async def test_each_restart_prepares_and_reports_and_leaves_nothing_behind(
    tmp_path: Path, autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lb.haproxy.process.supervisor.STABLE_AFTER", 0.0)
    record, calls = ProcessRecord(tmp_path / RECORD_NAME), []
    supervisor = Supervisor(
        script(tmp_path, "exit 3"),
        tmp_path / "cfg",
        Master(CommandSocket(tmp_path / "nobody")),
        record,
        prepare=lambda: calls.append(("prepare", record.path.exists() and record.find())),
        on_exit=lambda: calls.append(("exit", supervisor.pid)),
    )
    before = open_descriptors()
    exits = await Errors(3).of(supervisor)
    assert [each.delay for each in exits[:3]] == [0.5] * 3, "a stable run resets the backoff"
    assert [(name, bool(pid)) for name, pid in calls[:6]] == [("prepare", False), ("exit", False)] * 3
    assert (supervisor.is_adopted, open_descriptors() - before) == (False, set())


def open_descriptors() -> set[str]:
    """Return the pipes and pidfds of this process."""
    found = set()
    for path in Path("/proc/self/fd").iterdir():
        with suppress(FileNotFoundError):
            found.add(f"{path.name} {path.readlink()}")
    return {each for each in found if "pipe" in each or "pidfd" in each}


async def test_start_is_retried_until_the_program_is_executable(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    program = tmp_path / "haproxy"
    supervisor = make_supervisor(tmp_path, (str(program), "-f", str(tmp_path / "cfg")))
    before = open_descriptors()
    failures = await Errors(3).of(supervisor)
    assert [record.delay for record in failures[:3]] == [0.5, 1, 2]
    assert failures[0].reason == f"cannot start {program}: No such file or directory (see --haproxy-binary)"
    assert open_descriptors() <= before
    program.write_text("#!/bin/sh\nexit 4\n")
    assert (await Errors(1).of(supervisor))[0].reason.endswith("Permission denied (see --haproxy-binary)")
    program.chmod(0o755)
    assert [record.status for record in await Errors(1).of(supervisor)][:1] == [4]


async def test_start_is_retried_when_descriptors_run_out(
    tmp_path: Path, autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    started, before = [], open_descriptors()

    def none_left(pid: int) -> int:
        started.append(pid)
        raise OSError(24, "Too many open files")

    with monkeypatch.context() as patched:
        patched.setattr("lb.haproxy.process.master_process.open_pidfd", none_left)
        supervisor = make_supervisor(tmp_path, script(tmp_path, "exec sleep 60"))
        failures = await Errors(3).of(supervisor)
    assert {record.reason for record in failures[:3]} == {"cannot start sh: Too many open files"}
    assert supervisor.pid is None
    assert not any(map(is_alive, started))
    assert open_descriptors() <= before


async def test_log_is_relayed_line_by_line_and_long_lines_are_split(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    long_line = f"head -c {MAX_LINE_BYTES + 1} /dev/zero | tr '\\0' x; echo"
    text = f"echo; echo hello; printf 'wor'; sleep 0.1; echo ld; {long_line}; exec sleep 60"
    lines: list[str] = []

    def relayed() -> bool:
        lines[:] = [record.message for record in caplog.records if record.name == "haproxy"]
        return len(lines) >= 4

    supervisor = make_supervisor(tmp_path, script(tmp_path, text))
    async with supervised(supervisor):
        await eventually_async(relayed)
    await supervisor.stop()
    assert lines == ["hello", "world", "x" * MAX_LINE_BYTES, "x"]


async def test_unread_log_never_blocks_haproxy(tmp_path: Path) -> None:
    done = tmp_path / "done"
    text = f"""
import os, time
for _ in range(10_000):
    try:
        os.write(2, b"x" * 99)
    except BlockingIOError:  # HAProxy drops the line
        pass
open({str(done)!r}, "w").close()
time.sleep(60)
"""
    command = (sys.executable, "-c", text, "-f", str(tmp_path / "cfg"))
    supervisor = make_supervisor(tmp_path, command, stop_timeout=0.05)
    async with supervised(supervisor):
        pass
    await eventually_async(done.exists)
    await supervisor.stop()


async def test_haproxy_that_ignores_sigusr1_and_sigterm_is_killed(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("lb.haproxy.process.supervisor.KILL_TIMEOUT", 0.1)
    pid_file = tmp_path / "pid"
    text = f"trap '' USR1 TERM; sleep 60 & echo $! > {pid_file}; while :; do sleep 1; done"
    supervisor = make_supervisor(tmp_path, script(tmp_path, text), stop_timeout=0.05)
    async with supervised(supervisor):
        await eventually_async(lambda: pid_file.exists() and pid_file.read_text())
    master = await supervisor.stop()
    await eventually_async(lambda: not is_alive(master) and not is_alive(int(pid_file.read_text())))
    assert supervisor.pid is None


async def test_unwritable_record_causes_a_warning(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    master = Master(CommandSocket(tmp_path / "nobody"))
    supervisor = Supervisor(
        script(tmp_path, "exec sleep 60"), tmp_path / "cfg", master, ProcessRecord(tmp_path / "no" / "such")
    )
    async with supervised(supervisor):
        assert "the next gossip-lb will not stop it" in caplog.text
    assert await supervisor.stop() is not None
