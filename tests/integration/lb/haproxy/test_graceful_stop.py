"""A graceful stop finishes the last request and does not wait for idle connections."""

import os
import re
import subprocess
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path

import pytest
import trio

from lb.demo.load import ClientConnection, LoadTarget
from lb.haproxy.api.blocking_socket import send_command
from lb.haproxy.api.command_socket import UnreachableError
from lb.haproxy.process import graceful_stop
from lb.haproxy.process.graceful_stop import IDLE_POLLS, MASTER_TIMEOUT, main
from lb.haproxy.process.master_process import haproxy_command
from tests.support.real_haproxy import HOST, Gate, HAProxySite, free_port, web_servers
from tests.support.waiting import accepts_connections, eventually_async

pytestmark = pytest.mark.trio


@asynccontextmanager
async def running(command: Sequence[str]) -> AsyncIterator[trio.Process]:
    process = await trio.lowlevel.open_process(list(command), stderr=subprocess.DEVNULL)
    try:
        yield process
    finally:
        process.kill()
        with trio.CancelScope(shield=True):
            await process.wait()


@asynccontextmanager
async def serving(site: HAProxySite, ports: dict[str, int]) -> AsyncIterator[trio.Process]:
    """Run HAProxy, without a supervisor, in front of the web servers at `ports`."""
    # An idle connection that held up the stop would do so for ever.
    site.config.write_bytes(
        re.sub(rb"(timeout (http-keep-alive|client|server)) \S+", rb"\1 1h", site.content(ports))
    )
    site.haproxy.reset_state_file()
    async with running(haproxy_command("haproxy", site.config, site.sockets.master)) as haproxy:
        await eventually_async(partial(accepts_connections, HOST, site.port))
        yield haproxy


def stop(master: Path, pid: int) -> None:
    """Stop HAProxy the way the container does, where the process supervisor sends the signal."""
    main(str(master), str(pid), "600", "sh", "-c", f"kill -USR1 {pid}")


async def stop_under_a_request(site: HAProxySite, pid: int, gate: Gate) -> None:
    """Stop HAProxy, and answer the request at `gate` only after several polls have found it in flight."""
    busy_polls, is_busy = [], graceful_stop._is_busy

    def count(*arguments: Path, **named: bool) -> bool:
        busy_polls.append(result := is_busy(*arguments, **named))
        return result

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(graceful_stop, "_is_busy", count)
        patch.setattr(graceful_stop, "_send", partial(send_command, timeout=20.0))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.to_thread.run_sync, stop, site.sockets.master, pid)
            await eventually_async(lambda: len(busy_polls) > IDLE_POLLS + 1)
            gate.open()


async def first_response(client: ClientConnection) -> None:
    assert (await client.get(closes=False))[0] == 200


@pytest.mark.haproxy
@pytest.mark.parametrize("stall", [0.0, pytest.param(1.1 * MASTER_TIMEOUT, marks=pytest.mark.system)])
async def test_stop_finishes_the_last_request_without_waiting_for_idle_connections(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, stall: float
) -> None:
    if stall:
        monkeypatch.setattr("lb.haproxy.process.graceful_stop.POLL_INTERVAL", stall)
    site = HAProxySite(tmp_path)
    idle, busy = (ClientConnection(LoadTarget(HOST, site.port)) for _ in range(2))
    gate = Gate(is_open=True)
    async with web_servers("slow", gate=gate) as ports, serving(site, ports) as haproxy:
        await first_response(idle)
        gate.close()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(first_response, busy)
            await eventually_async(lambda: gate.requests == 2)
            await stop_under_a_request(site, haproxy.pid, gate)
        assert await haproxy.wait() == 0
        idle.close()
        busy.close()


@pytest.mark.haproxy
async def test_stop_during_a_reload_is_also_graceful(tmp_path: Path) -> None:
    site = HAProxySite(tmp_path)
    gate = Gate()
    async with web_servers("slow", gate=gate) as ports, serving(site, ports) as haproxy:
        client = ClientConnection(LoadTarget(HOST, site.port))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(first_response, client)
            await eventually_async(lambda: gate.requests)
            with suppress(UnreachableError):  # the master is re-executing itself
                await site.haproxy.master.socket.ask("reload")
            await stop_under_a_request(site, haproxy.pid, gate)
        assert await haproxy.wait() == 0
        client.close()


UPGRADE = b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n"


async def upgrade(stream: trio.SocketStream) -> None:
    """Switch protocols, then keep the connection open without sending anything."""
    await stream.receive_some()
    await stream.send_all(UPGRADE)
    await trio.sleep_forever()


@pytest.mark.haproxy
@pytest.mark.parametrize("mode", ["http", "tcp"])
async def test_endless_tunnel_does_not_hold_up_the_stop(tmp_path: Path, mode: str, monkeypatch) -> None:
    monkeypatch.setattr(graceful_stop, "TUNNEL_TIMEOUT", 0.1)
    config, master, port = tmp_path / "haproxy.cfg", tmp_path / "m", free_port()
    async with trio.open_nursery() as nursery:
        listeners = await nursery.start(partial(trio.serve_tcp, upgrade, 0, host=HOST))
        server = "{}:{}".format(*listeners[0].socket.getsockname())
        config.write_text(
            f"defaults\n mode {mode}\n timeout connect 5s\n timeout client 1h\n timeout server 1h\n"
            f"listen site\n bind {HOST}:{port}\n server one {server}\n"
        )
        command = haproxy_command("haproxy", config, master)
        async with running(command) as haproxy:
            await eventually_async(partial(accepts_connections, HOST, port))
            async with await trio.open_tcp_stream(HOST, port) as client:
                await client.send_all(
                    b"GET / HTTP/1.1\r\nHost: site\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n"
                )
                answer = await client.receive_some()
                assert answer.startswith(UPGRADE[:12]), answer
                await trio.to_thread.run_sync(stop, master, haproxy.pid)
                assert await haproxy.wait() == 0
        nursery.cancel_scope.cancel()


async def test_no_signal_is_sent_if_haproxy_is_not_running(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    told, signalled = tmp_path / "told", list[int]()
    monkeypatch.setattr(os, "kill", lambda pid, _number: signalled.append(pid))
    main(str(tmp_path / "master"), "-1", "60", "touch", str(told))
    await eventually_async(told.exists)
    assert signalled == []
