"""The socket, master CLI and Runtime API clients against a fake HAProxy, including time and size limits."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from gossip.errors import LocalProtocolError
from lb.haproxy.api import blocking_socket
from lb.haproxy.api.client import HAProxy, Sockets
from lb.haproxy.api.command_socket import (
    MAX_COMMAND_BYTES,
    MAX_RESPONSE_BYTES,
    CommandSocket,
    HAProxyError,
    UnreachableError,
)
from lb.haproxy.api.master import Master, ReloadError, parse_processes
from lb.haproxy.api.runtime import MAX_BATCH, MAX_BATCH_BYTES, RuntimeApi
from lb.haproxy.api.show_servers import AdminState
from lb.policy.view import ServerName, WorkerIdentity, WorkerView
from tests.support.waiting import eventually_async

pytestmark = pytest.mark.trio


@asynccontextmanager
async def fake_haproxy(path: Path, *responses: bytes | None) -> AsyncIterator[list[bytes]]:
    """Run a fake HAProxy that sends `responses` in order, hanging on None. Yield the commands it receives."""
    received: list[bytes] = []
    queue = list(responses)
    listener = trio.socket.socket(trio.socket.AF_UNIX, trio.socket.SOCK_STREAM)
    await listener.bind(str(path))
    listener.listen()

    async def response(connection: trio.socket.SocketType) -> None:
        with connection:
            request = b""
            while chunk := await connection.recv(65536):
                request += chunk
            received.append(request)
            reply = queue.pop(0) if queue else b""
            if reply is None:
                await trio.sleep_forever()
            with suppress(trio.BrokenResourceError):
                await trio.SocketStream(connection).send_all(reply)

    async def serve() -> None:
        while True:
            connection, _ = await listener.accept()
            nursery.start_soon(response, connection)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(serve)
        yield received
        nursery.cancel_scope.cancel()
    listener.close()


async def test_command_ends_with_one_newline_and_the_whole_response_is_returned(tmp_path: Path) -> None:
    async with fake_haproxy(tmp_path / "s", b"x" * 100_000) as received:
        assert await CommandSocket(tmp_path / "s").ask("show proc") == "x" * 100_000
    assert received == [b"show proc\n"]


async def test_command_with_a_line_break_is_not_sent(tmp_path: Path) -> None:
    with pytest.raises(LocalProtocolError, match="too long or contains a line break"):
        await CommandSocket(tmp_path / "s").ask("show proc\nreload")


@pytest.mark.parametrize("excess", [0, 1])
async def test_command_length_is_limited(tmp_path: Path, excess: int) -> None:
    async with fake_haproxy(tmp_path / "s", b"ok"):
        command = "x" * (MAX_COMMAND_BYTES + excess)
        if excess:
            with pytest.raises(LocalProtocolError):
                await CommandSocket(tmp_path / "s").ask(command)
        else:
            assert await CommandSocket(tmp_path / "s").ask(command) == "ok"


@pytest.mark.parametrize("excess", [0, 1])
async def test_response_size_is_limited(tmp_path: Path, excess: int) -> None:
    async with fake_haproxy(tmp_path / "s", b"x" * (MAX_RESPONSE_BYTES + excess)):
        socket = CommandSocket(tmp_path / "s", timeout=30)
        if excess:
            with pytest.raises(UnreachableError, match="answers more than"):
                await socket.ask("show")
        else:
            assert len(await socket.ask("show")) == MAX_RESPONSE_BYTES


async def test_oversized_response_is_logged_once_with_the_limit(tmp_path: Path, monkeypatch, caplog) -> None:
    monkeypatch.setattr("lb.haproxy.api.command_socket.MAX_RESPONSE_BYTES", 9)
    monkeypatch.setattr("lb.haproxy.api.blocking_socket.MAX_RESPONSE_BYTES", 9)
    socket = CommandSocket(tmp_path / "s", timeout=30)
    async with fake_haproxy(tmp_path / "s", *[b"x" * 10] * 3):
        for _ in range(2):
            with pytest.raises(UnreachableError, match="limit of 9 bytes"):
                await socket.ask("show stat")
        with pytest.raises(OSError, match="limit of 9 bytes"):
            await trio.to_thread.run_sync(blocking_socket.send_command, tmp_path / "s", "show sess", 30)
    assert caplog.messages == ["haproxy reply exceeds the size limit"]


@pytest.mark.parametrize("reply", [b"", b"# pxname,svname,status,scur\nweb,a,UP,0\n"])
async def test_truncated_table_is_an_error(tmp_path: Path, reply: bytes) -> None:
    async with fake_haproxy(tmp_path / "s", reply):
        with pytest.raises(UnreachableError, match="before the end of 'show info;show stat"):
            await RuntimeApi(CommandSocket(tmp_path / "s", timeout=30)).observer.view()


async def test_unresponsive_haproxy_times_out(tmp_path: Path) -> None:
    async with fake_haproxy(tmp_path / "s", None):
        with pytest.raises(UnreachableError, match=r"did not answer within 0.05 s"):
            await CommandSocket(tmp_path / "s", timeout=0.05).ask("show proc")


async def test_invalid_utf8_in_a_response_is_tolerated(tmp_path: Path) -> None:
    async with fake_haproxy(tmp_path / "s", b"\xff!"):
        assert await CommandSocket(tmp_path / "s").ask("show") == "\ufffd!"


@pytest.mark.parametrize(
    ("prepare", "words"),
    [
        (lambda path: None, "no such socket"),
        (lambda path: path.touch(), "connection refused"),
    ],
)
async def test_missing_socket_error_has_a_hint(tmp_path: Path, prepare, words: str) -> None:
    prepare(tmp_path / "s")
    with pytest.raises(UnreachableError, match=words):
        await CommandSocket(tmp_path / "s").ask("show proc")


async def test_permission_error_has_a_hint(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(_socket: object, _path: str) -> None:
        raise PermissionError(13, "Permission denied")

    monkeypatch.setattr("socket.socket.connect", refuse)
    with pytest.raises(UnreachableError, match="this user must be allowed"):
        await CommandSocket(tmp_path / "s").ask("show proc")


def processes(
    *, reloads: int = 0, failed: int = 0, worker: int | None = 11, old: tuple[int, ...] = ()
) -> bytes:
    lines = [
        "#<PID>          <type>          <reloads>       <uptime>        <version>      ",
        f"10              master          {reloads} [failed: {failed}]   0d00h00m01s     2.6.12",
        "# workers",
    ]
    lines += (
        [f"{worker}              worker          0               0d00h00m01s     2.6.12"] if worker else []
    )
    lines += ["# old workers"] if old else []
    lines += [f"{pid}              worker          1               0d00h00m01s     2.6.12" for pid in old]
    return "\n".join((*lines, "# programs", "", "")).encode()


async def test_process_list_is_parsed() -> None:
    found = parse_processes(processes(reloads=3, failed=2, worker=11, old=(7, 8)).decode())
    assert (found.master, found.reloads, found.failed, found.worker, found.old_workers) == (
        10,
        3,
        2,
        11,
        (7, 8),
    )
    assert parse_processes(processes(worker=None).decode()).worker is None


async def test_failed_reload_count_defaults_to_zero_for_older_haproxy() -> None:
    assert parse_processes("10 master 4 0d00h00m01s 2.4.0\n# workers\n").failed == 0


async def test_serving_worker_is_found_when_listed_as_old_after_a_failed_reload() -> None:
    response = """#<PID>          <type>          <reloads>       <uptime>        <version>
18398           master          3 [failed: 2]   0d00h00m03s     3.2.26-1
# workers
# old workers
18391           worker          5               0d00h00m09s     3.2.26-1
18402           worker          2               0d00h00m03s     3.2.26-1
"""
    found = parse_processes(response)
    assert (found.failed, found.worker, found.old_workers) == (2, 18402, (18391,))


@pytest.mark.parametrize("place", ["master", "worker"])
async def test_numbers_that_are_not_pids_are_not_parsed_as_processes(place: str) -> None:
    response = processes().decode().replace("10   " if place == "master" else "11   ", "1" * 5000 + "   ")
    if place == "master":
        with pytest.raises(HAProxyError, match="lists no master"):
            parse_processes(response)
    else:
        assert parse_processes(response).worker is None


async def test_process_list_without_a_master_is_an_error() -> None:
    with pytest.raises(HAProxyError, match="lists no master: 'Unknown command'"):
        parse_processes("Unknown command")


def soon(seconds: float = 10.0) -> float:
    return trio.current_time() + seconds


async def test_reload_waits_for_a_new_worker(tmp_path: Path) -> None:
    responses = [processes(), b"", processes(), processes(reloads=1, worker=None)]
    responses += [processes(reloads=1), processes(reloads=1, worker=12)]
    async with fake_haproxy(tmp_path / "s", *responses) as received:
        done = await Master(CommandSocket(tmp_path / "s")).reload(soon())
    assert done.worker == 12
    assert received[1] == b"reload\n"


@pytest.mark.parametrize(
    ("responses", "words"),
    [
        ([processes(), b"", processes(reloads=1, failed=1)], "could not start a worker"),
        ([processes(), b"", processes().replace(b"10  ", b"99  ")], "was restarted during the reload"),
        ([processes(), b"Success=0\n--\n[ALERT] (1) : no\n"], r"refused to reload: \[ALERT\] \(1\) : no"),
        ([processes(), b"Success=0\n"], "no reason given"),
    ],
)
async def test_failed_reload_reports_the_reason(tmp_path: Path, responses: list[bytes], words: str) -> None:
    async with fake_haproxy(tmp_path / "s", *responses):
        with pytest.raises(ReloadError, match=words):
            await Master(CommandSocket(tmp_path / "s")).reload(soon())


BUSY = b"Success=0\n--\nAnother reload is still in progress.\n\n"


async def test_reload_is_repeated_while_another_reload_is_in_progress(tmp_path: Path) -> None:
    responses = [processes(), BUSY, BUSY, b"Success=1\n--\n", processes(reloads=2, worker=13)]
    async with fake_haproxy(tmp_path / "s", *responses) as received:
        assert (await Master(CommandSocket(tmp_path / "s")).reload(soon())).worker == 13
    assert received.count(b"reload\n") == 3


async def test_permanently_busy_master_is_not_reported_as_a_rejected_config(tmp_path: Path) -> None:
    async with fake_haproxy(tmp_path / "s", processes(), *[BUSY] * 20):
        with pytest.raises(UnreachableError, match="busy with another reload"):
            await Master(CommandSocket(tmp_path / "s")).reload(soon(0.3))


async def test_reload_times_out_if_the_reload_counter_never_increases(tmp_path: Path) -> None:
    async with fake_haproxy(tmp_path / "s", *[processes()] * 100):
        with pytest.raises(ReloadError, match="did not start a new worker in time"):
            await Master(CommandSocket(tmp_path / "s")).reload(soon(0.2))


async def test_reload_tolerates_a_briefly_unreachable_master(tmp_path: Path, autojump_clock) -> None:
    responses = [processes(), None, processes(reloads=1, worker=12)]
    async with fake_haproxy(tmp_path / "s", *responses):
        done = await Master(CommandSocket(tmp_path / "s", timeout=4.0)).reload(soon())
    assert done.reloads == 1


async def test_states_are_set_in_batches(tmp_path: Path) -> None:
    names = [ServerName("web", f"s{number}") for number in range(MAX_BATCH + 1)]
    async with fake_haproxy(tmp_path / "s", b"\n", b"\n") as received:
        await RuntimeApi(CommandSocket(tmp_path / "s")).set_states(names, AdminState.DRAIN)
    assert [request.count(b";") + 1 for request in received] == [MAX_BATCH, 1]
    assert received[1] == b"set server web/s100 state drain\n"


async def test_batch_of_long_names_fits_in_haproxys_buffer(tmp_path: Path) -> None:
    names = [ServerName("b" * 63, f"{number:063}") for number in range(MAX_BATCH + 1)]
    async with fake_haproxy(tmp_path / "s") as received:
        await RuntimeApi(CommandSocket(tmp_path / "s")).set_states(names, AdminState.MAINT)
    assert max(map(len, received)) <= MAX_BATCH_BYTES + 1
    assert b";".join(received).count(b"set server") == len(names)


@pytest.mark.parametrize("name", ["a;shutdown frontend fe", "a\nb", "", "a b", "-a", "x" * 64])
async def test_unsafe_name_never_becomes_part_of_a_command(tmp_path: Path, name: str) -> None:
    runtime = RuntimeApi(CommandSocket(tmp_path / "s"))
    for server in (ServerName("web", name), ServerName(name, "a")):
        with pytest.raises(LocalProtocolError, match="not safe to use in a command"):
            await runtime.set_states([server], AdminState.DRAIN)


@pytest.mark.parametrize(
    ("response", "digest"), [(b"LB_DIGEST=ab\n\n", "ab"), (b"Variable not found\n", None)]
)
async def test_digest_is_read_from_the_environment(
    tmp_path: Path, response: bytes, digest: str | None
) -> None:
    async with fake_haproxy(tmp_path / "s", response):
        assert await RuntimeApi(CommandSocket(tmp_path / "s")).digest() == digest


STATISTICS = b"# pxname,svname,status,scur\nweb,a,UP,0\nweb,b,UP,1\n\n"
EXITED = b"Can't find the target PID matching the prefix '@!11'\n"


async def test_requests_of_old_workers_are_unknown_if_the_view_shows_a_replaced_worker(
    tmp_path: Path,
) -> None:
    sockets = Sockets(tmp_path / "m", tmp_path / "a", tmp_path / "state")
    async with fake_haproxy(sockets.master, processes()):
        with pytest.raises(HAProxyError, match="being reloaded"):
            await HAProxy(sockets).old_requests(WorkerView(WorkerIdentity(7, 0)))


@pytest.mark.parametrize(
    ("response", "requests"),
    [(STATISTICS, {ServerName("web", "b"): 1}), (EXITED, {}), (b"", None), (STATISTICS[:39], None)],
)
async def test_old_worker_has_no_requests_only_if_it_has_exited(tmp_path: Path, response, requests) -> None:
    sockets = Sockets(tmp_path / "m", tmp_path / "a", tmp_path / "state")
    current = WorkerView(WorkerIdentity(11, 0))
    async with fake_haproxy(sockets.master, processes(old=(7,)), processes(), response):
        if requests is not None:
            assert await HAProxy(sockets).old_requests(current) == requests
        else:
            with pytest.raises(HAProxyError, match="worker 7"):
                await HAProxy(sockets).old_requests(current)


@pytest.mark.parametrize(
    ("response", "error"),
    [
        (b"Permission denied\n", "contains no pid"),
        (b"Pid: 7\n", "is not a table"),
        (b"Pid: 7\n\n1\n# be_id be_name\nnonsense\n", "invalid line: 'nonsense"),
        (b"Pid: 7\n\n1\n# be_id be_name\n3 web 1 a\n", "invalid line in backend web"),
    ],
)
async def test_damaged_server_table_is_not_taken_for_an_empty_one(tmp_path: Path, response, error) -> None:
    async with fake_haproxy(tmp_path / "s", response + b"\n"):
        with pytest.raises(HAProxyError, match=error):
            await RuntimeApi(CommandSocket(tmp_path / "s", timeout=20)).table()


async def test_rejected_digest_is_an_error(tmp_path: Path) -> None:
    async with fake_haproxy(tmp_path / "s", b"Permission denied\n"):
        with pytest.raises(HAProxyError, match="digest: Permission denied"):
            await RuntimeApi(CommandSocket(tmp_path / "s", timeout=20)).set_digest("DIGEST", "abc")


@pytest.mark.parametrize("is_deletion_first", [False, True])
async def test_deletion_never_overlaps_with_the_read_of_a_table(tmp_path: Path, is_deletion_first) -> None:
    socket = CommandSocket(tmp_path / "s", timeout=600)
    first, second = (socket.ask, "show servers state"), (socket.ask_alone, "del server web/a")
    if is_deletion_first:
        first, second = second, first
    async with fake_haproxy(socket.path, None, b"\n", b"\n") as received, trio.open_nursery() as waiting:
        async with trio.open_nursery() as hanging:
            hanging.start_soon(*first)
            await eventually_async(lambda: received)
            waiting.start_soon(*second)
            await wait_all_tasks_blocked()
            await socket.ask("set server web/b state drain")  # a drain waits for neither command
            assert len(received) == 2
            hanging.cancel_scope.cancel()
        await eventually_async(lambda: len(received) == 3)
