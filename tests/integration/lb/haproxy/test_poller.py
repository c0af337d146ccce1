"""What the shared poll asks a worker, and when it wakes its tasks, on a virtual clock."""

import socket
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from lb.haproxy.api.command_socket import CommandSocket
from lb.haproxy.api.poller import IDLE_INTERVAL, IDLE_INTERVAL_PER_SERVER, QUIET_TIME, Sample, WorkerPoller

pytestmark = pytest.mark.trio
HEADER = (
    "# pxname,svname,qcur,qmax,scur,smax,slim,stot,bin,bout,dreq,dresp,ereq,econ,eresp,wretr,wredis,status,"
    "weight,act,bck,chkfail,chkdown,lastchg,type,\n"
)
SETTLED = 2 * QUIET_TIME + IDLE_INTERVAL / 2


class Worker:
    """A fake worker with one backend, and the tasks that poll it."""

    def __init__(self, path: Path, servers: int, nursery: trio.Nursery) -> None:
        self.pid, self.requests, self.status = 1, 0, "UP"
        self.reads: Counter[str] = Counter()
        self._servers = servers
        self._poller = WorkerPoller(CommandSocket(path))
        self._nursery = nursery

    def subscribe(self, interval: float) -> list[Sample]:
        """Start a task that polls, and return the list of the samples that it receives."""
        samples = []

        async def poll() -> None:
            while True:
                samples.append(await self._poller.next_sample(interval))

        self._nursery.start_soon(poll)
        return samples

    async def serve(self, listener: trio.socket.SocketType) -> None:
        while True:
            with (await listener.accept())[0] as connection:
                with_servers = b"-1 6 -1" in await connection.recv(100)
                self.reads["servers" if with_servers else "backends"] += 1
                servers = (self._row(f"s{n}", self.status, 2) for n in range(self._servers * with_servers))
                table = HEADER + "".join(servers) + self._row("BACKEND", "UP", 1)
                response = f"Name: HAProxy\nPid: {self.pid}\n\n{table}\n"
                await trio.SocketStream(connection).send_all(response.encode())

    def _row(self, name: str, status: str, kind: int) -> str:
        age = int(trio.current_time())
        return f"web,{name},0,0,0,0,,{self.requests},,,,,,,,,,{status},1,1,0,0,0,{age},{kind},\n"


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
        assert worker.reads == {"servers": 3 * QUIET_TIME / 0.25}
        assert slow == fast
        assert len(fast) == worker.reads["servers"]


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
        assert samples[-1].worker.pid == worker.pid
        assert {row.status for row in samples[-1].servers.values()} == {worker.status}


async def test_servers_of_a_large_site_are_read_rarely_until_a_request_arrives(tmp_path, autojump_clock):
    seconds = 4
    async with polled(tmp_path, int(seconds / IDLE_INTERVAL_PER_SERVER)) as worker:
        worker.subscribe(IDLE_INTERVAL)
        await trio.sleep(seconds + IDLE_INTERVAL / 2)
        worker.reads.clear()
        await trio.sleep(2 * seconds)
        assert worker.reads == {"servers": 2, "backends": 2 * seconds - 2}
        worker.requests += 1
        await trio.sleep(IDLE_INTERVAL)
        assert worker.reads["servers"] == 3
