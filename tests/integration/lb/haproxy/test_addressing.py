"""A command reaches the proxy or the worker that it is meant for, and a frozen worker blocks no other."""

import os
import signal
from contextlib import suppress

import pytest
import trio

from gossip.errors import LocalProtocolError
from lb.haproxy.api.command_socket import CommandSocket, TimedOutError
from lb.policy.view import ServerName, Traffic
from tests.support.real_haproxy import COMMAND_TIMEOUT, HOST, Gate, free_port, web_servers
from tests.support.waiting import TIMEOUT, eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]


async def test_backend_is_read_although_its_id_is_the_name_of_another_backend(site):
    sections = (
        f"backend {name}\n id {number}\n server 1 {HOST}:{free_port()}\n" for name, number in ("78", "87")
    )
    config = f"global\n stats socket {site.sockets.admin} level admin\nfrontend f\n bind {HOST}:{site.port}\n"
    async with site.running((config + "".join(sections)).encode()):
        await site.haproxy.observer.view()
        await site.haproxy.runtime.table()
        await CommandSocket(site.sockets.admin, COMMAND_TIMEOUT).ask("set server 7/1 state maint")
        view = await site.haproxy.observer.view(backends=["7"])
        assert view.servers[ServerName("7", "1")].traffic is Traffic.MAINTENANCE
        assert list((await site.haproxy.runtime.table(["7"])).not_ready) == [ServerName("7", "1")]


async def test_frozen_old_worker_leaves_the_master_usable_and_is_asked_again_once_it_runs(site):
    gate, master = Gate(), site.haproxy.master

    async def responds(seconds=COMMAND_TIMEOUT):
        with suppress(TimedOutError):
            return f"Pid: {old}" in await master.socket.ask(f"@!{old} show info", seconds)

    async with (
        web_servers("a", gate=gate) as ports,
        site.running(site.content(ports)),
        await trio.open_tcp_stream(HOST, site.port) as client,
    ):
        await client.send_all(b"GET / HTTP/1.0\r\n\r\n")
        await eventually_async(lambda: gate.requests)
        (old,) = (await master.reload(trio.current_time() + TIMEOUT)).old_workers
        await eventually_async(responds)
        os.kill(old, signal.SIGSTOP)
        try:
            async with trio.open_nursery() as nursery:
                for _ in range(15):
                    nursery.start_soon(responds, 0.1)
            current = (await master.processes()).worker
            assert f"Pid: {current}" in await master.socket.ask(f"@!{current} show info")
        finally:
            os.kill(old, signal.SIGCONT)
        await eventually_async(responds)
        gate.open()


async def test_payload_reaches_the_worker_directly_and_through_the_master(site):
    path = site.directory / "map"
    path.touch()
    config = site.content({}) + f"    http-request set-var(txn.a) path,map({path})\n".encode()
    admin, master = CommandSocket(site.sockets.admin, COMMAND_TIMEOUT), site.haproxy.master
    async with site.running(config):
        await admin.ask(f"add map {path}", payload=["a 1", "b 2"])
        await master.socket.ask(f"@!{(await master.processes()).worker} add map {path}", payload=["c 3"])
        assert (await admin.ask(f"show map {path}")).split()[1::3] == ["a", "b", "c"]
    for payload in (["secret", ""], ["secret\n"], ["secret"] * 3000):
        with pytest.raises(LocalProtocolError, match=r"^(?!.*secret)"):
            await admin.ask("add map", payload=payload)
