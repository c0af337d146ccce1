"""Which backends `TableReader` requests from a fake worker, and which it takes from its last table."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
import trio

from lb.haproxy.api.command_socket import CommandSocket, HAProxyError
from lb.haproxy.api.server_table import COMMAND, MAX_PARTIAL_BACKENDS, TableReader
from lb.haproxy.api.show_servers import AdminState
from lb.policy.view import ServerName
from tests.support.unix_server import serving_unix

pytestmark = pytest.mark.trio
ALL = ["all"]
BACKENDS = [f"b{number:02}" for number in range(MAX_PARTIAL_BACKENDS + 1)]
FIRST, SECOND, THIRD = BACKENDS[:3]


class Worker:
    """A fake worker with the server "s" in each backend, and its reader."""

    def __init__(self, path: Path) -> None:
        self.reader = TableReader(CommandSocket(path, timeout=60))
        self.pid = 1
        self.rows = dict.fromkeys(BACKENDS, row())
        self.before_response = lambda: None
        self._requested: list[str] = []

    async def requests_for(self, backends: list[str] | None) -> list[str]:
        """Read `backends`, and return the backends that the worker was asked about."""
        self._requested = []
        await self.reader.read(backends)
        return self._requested

    def change(self, backend: str) -> None:
        with self.reader.changing([ServerName(backend, "s")]):
            self.rows[backend] = row(admin=8)

    async def serve(self, stream: trio.SocketStream) -> None:
        commands = (await stream.receive_some()).decode().strip().split(";")
        wanted = [each.removeprefix(COMMAND).strip() for each in commands if each.startswith(COMMAND)]
        self._requested += [backend or "all" for backend in wanted]
        response = f"Pid: {self.pid}\n\n" + "".join(map(self._table, wanted))
        self.before_response()
        await stream.send_all(response.encode())

    def _table(self, wanted: str) -> str:
        if wanted and wanted not in self.rows:
            return "Can't find backend.\n\n"
        rows = (f"3 {name} {text}\n" for name, text in self.rows.items() if wanted in ("", name) and text)
        return f"1\n# be_id be_name\n{''.join(rows)}\n"


def row(*, running: int = 2, admin: int = 0, check: int = 6) -> str:
    return f"7 s 10.0.0.1 {running} {admin} 100 100 5 6 3 4 {check} 0 0 1 - 80 - 0 0 - - 0"


@asynccontextmanager
async def known_worker(folder: Path) -> AsyncIterator[Worker]:
    """Yield a worker whose servers have been read once."""
    worker = Worker(folder / "a.sock")
    async with serving_unix(folder / "a.sock", worker.serve):
        assert await worker.requests_for([FIRST]) == ALL
        yield worker


@pytest.mark.parametrize(
    ("backends", "requests"),
    [
        (None, ALL),
        ([], []),
        (BACKENDS[:-1], BACKENDS[:-1]),
        (BACKENDS, ALL),
        (["a;b"], ALL),
        (["missing"], ["missing", *ALL]),
    ],
)
async def test_read_is_partial_if_a_short_command_can_name_its_backends(tmp_path, backends, requests):
    async with known_worker(tmp_path) as worker:
        assert await worker.requests_for(backends) == requests


async def test_changed_backends_are_read_once_more(tmp_path):
    async with known_worker(tmp_path) as worker:
        for _ in range(2):
            worker.change(SECOND)
            worker.change(THIRD)
            assert await worker.requests_for([FIRST]) == [FIRST, SECOND, THIRD]
            assert await worker.requests_for([FIRST]) == [FIRST]


async def test_failed_command_or_new_worker_causes_one_full_read(tmp_path):
    async with known_worker(tmp_path) as worker:
        with suppress(HAProxyError), worker.reader.changing([]):
            raise HAProxyError("no response")
        assert await worker.requests_for([FIRST]) == ALL
        worker.pid += 1
        assert await worker.requests_for([FIRST]) == [FIRST, *ALL]
        assert await worker.requests_for([FIRST]) == [FIRST]


@pytest.mark.parametrize(
    ("backends", "changed", "requests"),
    [([FIRST], [SECOND], [FIRST, SECOND]), (None, [SECOND], ALL), ([], [SECOND], [SECOND]), (None, [], [])],
)
async def test_response_that_overlaps_with_a_command_is_not_kept(tmp_path, backends, changed, requests):
    def command():
        with worker.reader.changing(ServerName(backend, "s") for backend in changed):
            worker.before_response = lambda: None

    async with known_worker(tmp_path) as worker:
        worker.before_response = command
        await worker.reader.read(backends)
        assert await worker.requests_for([]) == requests


async def test_partial_read_replaces_only_its_backends(tmp_path):
    async with known_worker(tmp_path) as worker:
        worker.rows |= {FIRST: row(admin=8), SECOND: "", THIRD: row(admin=8)}
        table = await worker.reader.read([FIRST, SECOND])
        assert table.not_ready == {ServerName(FIRST, "s"): AdminState.DRAIN}
        assert table.backends.keys() == set(BACKENDS) - {SECOND}
        assert (table.is_current([FIRST, SECOND]), table.is_current([FIRST, THIRD])) == (True, False)
        assert (await worker.reader.read()).is_current(BACKENDS)


async def test_health_and_checks_follow_the_last_read(tmp_path):
    async with known_worker(tmp_path) as worker:
        worker.rows |= {FIRST: row(running=0), SECOND: row(check=0), THIRD: row(admin=5)}
        table = await worker.reader.read()
        found = [(len(table.serving(each)), len(table.checked(each))) for each in (*BACKENDS[:4], "missing")]
        assert found == [(0, 1), (1, 0), (0, 1), (1, 1), (0, 0)]
        assert table.not_ready == {}, "a server that haproxy.cfg disables has no state"


@pytest.mark.parametrize("text", ["7 s 10.0.0.1", f"{row()}\nnonsense"])
async def test_invalid_row_is_an_error(tmp_path, text):
    async with known_worker(tmp_path) as worker:
        worker.rows[FIRST] = text
        with pytest.raises(HAProxyError, match="has an invalid line"):
            await worker.reader.read()
