"""What the observer asks a worker, and when it wakes its tasks, on a virtual clock."""

import math
import socket
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from lb.haproxy.api.command_socket import CommandSocket, HAProxyError
from lb.haproxy.api.observer import (
    ACTIVE_INTERVAL_PER_SERVER,
    FULL_INTERVAL_PER_SERVER,
    IDLE_INTERVAL,
    QUIET_TIME,
    WorkerObserver,
)
from lb.policy.view import CheckState, ServerName, WorkerView

pytestmark = pytest.mark.trio
HEADER = (
    "# pxname,svname,qcur,qmax,scur,smax,slim,stot,bin,bout,dreq,dresp,ereq,econ,eresp,wretr,wredis,status,"
    "weight,act,bck,chkfail,chkdown,lastchg,downtime,qlimit,pid,iid,type,check_status,last_chk,\n"
)
ALL, BACKENDS = "show stat -1 7 -1", "show stat -1 2 -1"
SETTLED = 2 * QUIET_TIME + IDLE_INTERVAL / 2


@pytest.fixture(autouse=True)
def _no_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    """Compute in the event loop, because the virtual clock jumps ahead while a thread works."""
    monkeypatch.setattr("lb.system.offload.MAX_INLINE_SERVERS", math.inf)


class Worker:
    """A fake worker with two backends, and the tasks that poll it. Only backend 1 gets requests."""

    def __init__(self, path: Path, servers: int, nursery: trio.Nursery) -> None:
        self.pid, self.requests, self.status = 1, 0, "UP"
        self.sessions, self.is_broken = 0, False
        self.check = ","  # the status of the health check, and its description
        self.reads: Counter[str] = Counter()
        self._servers = servers
        self.observer = WorkerObserver(CommandSocket(path))
        self._nursery = nursery

    def subscribe(self, interval: float) -> list[WorkerView]:
        """Start a task that polls, and return the list of the samples that it receives."""
        samples = []

        async def poll() -> None:
            while True:
                samples.append(await self.observer.next_view(interval))

        self._nursery.start_soon(poll)
        return samples

    async def serve(self, listener: trio.socket.SocketType) -> None:
        while True:
            with (await listener.accept())[0] as connection:
                _, *commands = (await connection.recv(1000)).decode().strip().split(";")
                self.reads.update(commands)
                response = f"Name: HAProxy\nPid: {self.pid}\n\n" + "".join(map(self._table, commands))
                await trio.SocketStream(connection).send_all(b"" if self.is_broken else response.encode())

    def _table(self, command: str) -> str:
        wanted, types, _ = map(int, command.removeprefix("show stat ").removeprefix("#").split())
        rows = [HEADER]
        for backend in (1, 2) if wanted == -1 else (wanted,):
            if types in (6, 7):
                rows += (self._row(backend, f"s{n}", self.status, 2) for n in range(self._servers // 2))
            rows.append(self._row(backend, "BACKEND", "UP", 1))
        return "".join(rows) + "\n"

    def _row(self, backend: int, name: str, status: str, kind: int) -> str:
        age, requests = int(trio.current_time()), self.requests if backend == 1 else 0
        sessions = self.sessions if backend == 1 else 0
        counters = f"0,0,{sessions},0,,{requests},,,,,,,,,,{status},1,1,0,0,0"
        return f"b{backend},{name},{counters},{age},0,,1,{backend},{kind},{self.check},\n"


@asynccontextmanager
async def polled(folder: Path, servers: int) -> AsyncIterator[Worker]:
    with socket.socket(socket.AF_UNIX) as bound:
        bound.bind(str(folder / "a.sock"))  # Trio would bind in a thread, which lets virtual time pass
        bound.listen()
        async with trio.open_nursery() as nursery:
            worker = Worker(folder / "a.sock", servers, nursery)
            nursery.start_soon(worker.serve, trio.socket.from_stdlib_socket(bound))
            yield worker
            nursery.cancel_scope.cancel()


async def test_tasks_share_the_polls_of_the_task_with_the_shortest_interval(tmp_path, autojump_clock):
    async with polled(tmp_path, 2) as worker:
        slow, fast = worker.subscribe(IDLE_INTERVAL), worker.subscribe(0.25)
        await trio.sleep(3 * QUIET_TIME - 0.1)
        assert worker.reads == {ALL: 3 * QUIET_TIME / 0.25}
        assert slow == fast
        assert len(fast) == worker.reads[ALL]


@pytest.mark.parametrize(("field", "value"), [("pid", 2), ("requests", 1), ("status", "DRAIN")])
async def test_quiet_worker_rarely_wakes_a_task_until_something_changes(
    tmp_path, field, value, autojump_clock
):
    async with polled(tmp_path, 2) as worker:
        samples = worker.subscribe(IDLE_INTERVAL)
        await trio.sleep(SETTLED)
        samples.clear()
        await trio.sleep(3 * QUIET_TIME + 2 * IDLE_INTERVAL)
        assert len(samples) == 4
        setattr(worker, field, value)
        await trio.sleep(IDLE_INTERVAL)
        assert len(samples) == 5
        assert samples[-1].identity.pid == worker.pid
        assert {row.status for row in samples[-1].servers.values()} == {worker.status}


async def test_servers_of_a_large_site_are_read_rarely_unless_their_backend_is_active(
    tmp_path, autojump_clock
):
    seconds = 4
    size = int(seconds / FULL_INTERVAL_PER_SERVER)
    async with polled(tmp_path, size) as worker:
        samples = worker.subscribe(IDLE_INTERVAL)
        await trio.sleep(seconds + IDLE_INTERVAL / 2)
        worker.reads.clear()
        await trio.sleep(2 * seconds)
        assert worker.reads == {ALL: 2, BACKENDS: 2 * seconds - 2}
        worker.reads.clear()
        worker.requests, worker.status = 1, "DOWN"
        await trio.sleep(2 * IDLE_INTERVAL)
        assert worker.reads == {BACKENDS: 2, "show stat #1 6 -1": 1}
        statuses = Counter((name.backend, row.status) for name, row in samples[-1].servers.items())
        assert statuses == {("b1", "DOWN"): size // 2, ("b2", "UP"): size // 2}


@pytest.mark.parametrize("seconds", [2, 3, 5])
async def test_each_sample_of_a_quiet_large_site_shows_that_its_servers_were_read(
    tmp_path, autojump_clock, seconds
):
    async with polled(tmp_path, int(seconds / FULL_INTERVAL_PER_SERVER)) as worker:
        samples = worker.subscribe(IDLE_INTERVAL)
        await trio.sleep(SETTLED + 4 * QUIET_TIME)
        assert len({id(sample.servers) for sample in samples[-4:]}) == 4


async def test_callers_that_arrive_during_a_reading_share_the_next_one(tmp_path):
    async with polled(tmp_path, 2) as worker:
        before = trio.current_time()
        async with trio.open_nursery() as nursery:
            for _ in range(10):
                nursery.start_soon(worker.observer.view)
        assert worker.reads[ALL] <= 2
        worker.reads.clear()
        worker.status = "DRAIN"
        assert not any(
            each.is_drained for each in (await worker.observer.view(newer_than=before)).servers.values()
        )
        assert all(each.is_drained for each in (await worker.observer.view()).servers.values())
        assert worker.reads == {ALL: 1}


async def test_view_of_some_backends_reads_only_those_unless_the_worker_is_new(tmp_path):
    async def drained() -> set[str]:
        view = await worker.observer.view(backends=["b2"])
        return {name.backend for name, each in view.servers.items() if each.is_drained}

    async with polled(tmp_path, 2) as worker:
        assert await drained() == set()
        worker.status = "DRAIN"
        assert await drained() == {"b2"}
        worker.pid += 1
        assert await drained() == {"b1", "b2"}


@pytest.mark.parametrize("backends", [None, ["b1"]])
async def test_refusal_is_remembered_while_the_next_health_check_runs(tmp_path, backends):
    async with polled(tmp_path, 2) as worker:
        worker.status, worker.check = "DOWN", "L4CON,Connection refused"
        await worker.observer.view()
        worker.check = "* L4CON,"
        view = await worker.observer.view(backends=backends)
        check = view.servers[ServerName("b1", "s0")].check
        assert check.is_running
        assert check.state is CheckState.REFUSED


async def test_waiting_while_quiet_ends_with_the_first_poll_that_shows_activity(tmp_path, autojump_clock):
    async def seconds_waited() -> float:
        start = trio.current_time()
        await worker.observer.wait_while_quiet()
        return trio.current_time() - start

    async with polled(tmp_path, 2) as worker:
        worker.subscribe(IDLE_INTERVAL)
        await trio.sleep(SETTLED)
        await seconds_waited()
        assert await seconds_waited() == QUIET_TIME
        worker.status = "DOWN"
        assert [await seconds_waited(), await seconds_waited()] == [IDLE_INTERVAL, 0]


@pytest.mark.parametrize("size", [2, 2000])
async def test_each_failed_poll_wakes_the_tasks_and_the_next_one_reads_all_servers(
    tmp_path, autojump_clock, size
):
    heard = []

    async def listen(view: WorkerView) -> None:
        heard.append(view)

    async with polled(tmp_path, size) as worker:
        worker.observer.listeners.append(listen)
        samples = worker.subscribe(IDLE_INTERVAL)
        for _ in range(2):
            await trio.sleep(SETTLED)
            worker.is_broken = True
            await trio.sleep(2 * IDLE_INTERVAL)
            assert [(each.identity, len(each.servers)) for each in samples[-2:]] == [(None, size)] * 2
            worker.is_broken = False
            worker.reads.clear()
            await trio.sleep(IDLE_INTERVAL)
            assert (samples[-1].identity.pid, worker.reads) == (1, {ALL: 1})
            await trio.sleep(IDLE_INTERVAL / 2)
        assert heard == samples


async def test_failed_reading_is_shared_only_with_the_callers_that_came_before_it(tmp_path, autojump_clock):
    async with polled(tmp_path, 2) as worker:
        before, worker.is_broken = trio.current_time(), True
        await trio.sleep(1)
        for _ in range(2):
            with pytest.raises(HAProxyError):
                await worker.observer.view(newer_than=before)
        assert worker.reads == {ALL: 1}
        worker.is_broken = False
        view = await worker.observer.view()
        assert await worker.observer.view(newer_than=before) is view is worker.observer.last_reading


async def test_reading_of_a_backend_serves_later_callers_that_need_no_other(tmp_path, autojump_clock):
    async def reads_for(backends: list[str] | None) -> list[str]:
        worker.reads.clear()
        await trio.sleep(1)
        await worker.observer.view(newer_than=before, backends=backends)
        return list(worker.reads)

    async with polled(tmp_path, 2) as worker:
        await worker.observer.view()
        for others in (None, ["b1", "unknown"]):
            before = trio.current_time()
            assert await reads_for(["b1"]) == ["show stat #1 6 -1"]
            assert await reads_for(["b1"]) == []
            assert await reads_for(["b2"]) == ["show stat #2 6 -1"]
            assert await reads_for(["b1", "b2"]) == []
            assert await reads_for(others) == [ALL]
            assert await reads_for(others) == []


async def test_short_interval_applies_at_once_and_ends_with_its_task(tmp_path, autojump_clock):
    async with polled(tmp_path, 2) as worker:
        worker.subscribe(IDLE_INTERVAL)
        await trio.sleep(SETTLED)
        start = trio.current_time()
        assert (await worker.observer.next_view(0.75)).taken_at == start + 0.25
        worker.reads.clear()
        await trio.sleep(3.5 * IDLE_INTERVAL)
        assert worker.reads == {ALL: 3}


async def test_backend_with_open_sessions_is_read_as_often_as_the_size_of_the_site_allows(
    tmp_path, autojump_clock
):
    async with polled(tmp_path, int(0.5 / ACTIVE_INTERVAL_PER_SERVER)) as worker:
        worker.sessions = 1
        samples = worker.subscribe(0.25)
        await trio.sleep(1.9)
        assert worker.reads == {ALL: 1, BACKENDS: 7, "show stat #1 6 -1": 3}
        await trio.sleep(0.25)
        worker.pid, worker.status = 2, "DOWN"
        await trio.sleep(0.25)
        assert {each.status for each in samples[-1].servers.values()} == {"DOWN"}
