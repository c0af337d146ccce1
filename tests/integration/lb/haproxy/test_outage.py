"""Outage detection against a socket that appears and disappears, on a virtual clock."""

import logging
import resource
import socket
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from lb.haproxy.api.client import HAProxy, Sockets
from lb.haproxy.api.observer import IDLE_INTERVAL
from lb.haproxy.process.outage_monitor import CHECK_INTERVAL, CONFIRM_DELAY, START_GRACE, OutageMonitor
from tests.support.real_haproxy import HAProxySite, is_alive
from tests.support.waiting import eventually_async

pytestmark = pytest.mark.trio


class Worker:
    """A fake worker that responds on a socket while `open` is set."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.returns = 0
        sockets = Sockets(path.with_name("m.sock"), path, path.with_name("state"))
        self.watch = OutageMonitor(HAProxy(sockets), self._count)

    def _count(self) -> None:
        self.returns += 1

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        bound = socket.socket(socket.AF_UNIX)
        bound.bind(str(self.path))  # Trio would bind in a thread, which lets virtual time pass
        bound.listen()
        with trio.socket.from_stdlib_socket(bound) as listener:
            task_status.started()
            while True:
                connection, _ = await listener.accept()
                with connection:
                    await connection.recv(100)
                    await connection.send(b"Pid: 1\n\n# pxname\n\n")

    async def serve_for(self, seconds: float) -> None:
        async with trio.open_nursery() as nursery:
            await nursery.start(self.run)
            await trio.sleep(seconds)
            nursery.cancel_scope.cancel()
        self.path.unlink()


async def test_outage_is_detected_within_a_second_and_counted_and_timed(
    tmp_path: Path, autojump_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    worker = Worker(tmp_path / "a.sock")
    async with trio.open_nursery() as nursery:
        await nursery.start(worker.run)
        nursery.start_soon(worker.watch.run)
        await trio.sleep(5)
        assert (worker.watch.count, worker.watch._since) == (0, None)
        nursery.cancel_scope.cancel()
    worker.path.unlink()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(worker.watch.run)
        for number in (1, 2):
            began = trio.current_time()
            await trio.sleep(14)
            assert worker.watch.count == number
            assert worker.watch._since is not None
            assert worker.watch._since - began <= CHECK_INTERVAL + CONFIRM_DELAY < 1
            await worker.serve_for(5)
            assert worker.returns == number
        nursery.cancel_scope.cancel()
    lines = [(r.levelno, r.event) for r in caplog.records if r.name == "lb.haproxy.outage"]
    assert lines == [(logging.ERROR, "lb.outage"), (logging.WARNING, "lb.outage_over")] * 2
    assert [r.duration for r in caplog.records if hasattr(r, "duration")] == [pytest.approx(14, abs=1)] * 2


@pytest.mark.parametrize(
    ("master_exits", "seconds"), [(True, 0), (False, IDLE_INTERVAL)], ids=["master exits", "only the worker"]
)
async def test_outage_is_detected_while_connected_to_the_master(
    tmp_path: Path, autojump_clock: MockClock, master_exits: bool, seconds: float
) -> None:
    worker = Worker(tmp_path / "a.sock")
    with socket.socket(socket.AF_UNIX) as master:
        master.bind(str(tmp_path / "m.sock"))
        master.listen()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(worker.watch.run)
            await worker.serve_for(START_GRACE + 0.5)
            with master.accept()[0] as connection:
                (tmp_path / "m.sock").unlink()
                if master_exits:
                    connection.close()
                await trio.sleep(seconds + 2 * CONFIRM_DELAY)
                assert worker.watch.count == 1
            nursery.cancel_scope.cancel()


async def test_late_haproxy_start_is_an_outage_only_after_the_grace_period(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    late, absent = Worker(tmp_path / "late"), Worker(tmp_path / "absent")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(late.watch.run)
        nursery.start_soon(absent.watch.run)
        await trio.sleep(START_GRACE - 1)
        await late.serve_for(1)
        assert late.watch.count == 0  # the socket has only just closed; the next check will detect that
        await trio.sleep(1)
        assert (late.watch.count, absent.watch.count) == (1, 1)
        nursery.cancel_scope.cancel()


@pytest.mark.haproxy
async def test_worker_without_an_admin_socket_is_not_an_outage(site: HAProxySite) -> None:
    content = site.content({})
    async with site.running(content):
        lines = [line for line in content.splitlines(keepends=True) if b"stats socket" not in line]
        site.config.write_bytes(b"".join(lines))
        before = await site.haproxy.master.processes()
        await site.haproxy.master.reload(trio.current_time() + 20)
        await eventually_async(lambda: not is_alive(before.worker))
        site.sockets.admin.unlink(missing_ok=True)
        watch = OutageMonitor(site.haproxy, bool)
        watch._grace_ends = 0.0
        assert await watch._check() is None


async def test_running_out_of_descriptors_is_not_an_outage(tmp_path: Path, autojump_clock: MockClock) -> None:
    worker = Worker(tmp_path / "a.sock")
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    async with trio.open_nursery() as nursery:
        await nursery.start(worker.run)
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (1, before[1]))
            with trio.move_on_after(5):
                await worker.watch.run()
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, before)
        nursery.cancel_scope.cancel()
    assert worker.watch.count == 0
