"""A removed server that a real HAProxy still points to is kept in maintenance, and a reload bounds these."""

import re
from contextlib import asynccontextmanager, suppress
from functools import partial

import pytest
import trio

from lb.cli.check_health import try_health_checks
from lb.haproxy.api import deletion
from lb.haproxy.api.command_socket import CommandSocket
from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.parser import renew_digest
from lb.haproxy.render.lint import FILE_ADVICE
from lb.policy.holds import WantedStates
from lb.policy.view import ServerName
from tests.integration.lb.haproxy.sync.applier_harness import applying, desired, full_rounds
from tests.integration.lb.haproxy.sync.external_changes_harness import command, reloads
from tests.integration.lb.haproxy.sync.runtime_update_harness import names, start
from tests.support.http_client import request_async
from tests.support.real_haproxy import COMMAND_TIMEOUT, HOST, free_port
from tests.support.waiting import Retry, eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

A = ServerName("web", "a")
OWN_EXPORTER = "http-request use-service prometheus-exporter if { path /own-metrics }"


async def application(nursery, name="a"):
    """Start a server that asks for NTLM, and sends garbage for /invalid. Return its port."""

    async def respond(stream):
        valid = f"HTTP/1.1 401 -\r\nWWW-Authenticate: NTLM\r\nContent-Length: 1\r\n\r\n{name}".encode()
        with suppress(trio.BrokenResourceError):
            async for request in stream:
                await stream.send_all(b"garbage\r\n\r\n" if b"/invalid" in request else valid)

    port = free_port()
    await nursery.start(partial(trio.serve_tcp, respond, port, host=HOST))
    return port


async def name_behind(client):
    """Send a request on the connection `client`, and return the name of the application that responds."""
    await client.send_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
    return (await client.receive_some())[-1:].decode()


class Scene:
    """A running applier, and a backend with the operator's `lines`."""

    def __init__(self, site, lines):
        self.site, self.lines = site, lines

    def content(self, ports):
        header = "\n    ".join(("\nbackend web", *self.lines)) + "\n"
        content = self.site.content(ports).replace(b"\nbackend web\n", header.encode())
        # An idle client must keep its private connection, however long the test takes.
        return renew_digest(re.sub(rb"timeout http-keep-alive \S+", b"timeout http-keep-alive 10m", content))

    async def change(self, **ports):
        content = self.content(ports)
        self.applier.want(desired(content, "the servers changed"))
        await eventually_async(lambda: self.site.config.read_bytes() == content)
        await full_rounds(self.applier)

    async def assert_kept(self):
        async for attempt in Retry():
            with attempt:
                assert (await self.site.haproxy.runtime.table()).states.get(A) is AdminState.MAINT
                assert A not in (await self.site.haproxy.observer.view()).servers
                assert await self.applier._target.admin_states.is_settled()
        assert await reloads(self.site) == 0

    async def wait_for(self, *servers):
        async for attempt in Retry():
            with attempt:
                self.applier.check_now()
                assert await names(self.site) == set(servers)


@asynccontextmanager
async def scene_of(site, *lines, **ports):
    scene = Scene(site, lines)
    async with site.running(scene.content(ports)), applying(site) as scene.applier:
        scene.applier._target.admin_states.want(WantedStates())
        await start(site, scene.applier, scene.content(ports))
        yield scene


async def is_before(site, version):
    return (await site.haproxy.runtime.table()).version < version


async def test_server_of_the_last_invalid_response_is_kept_until_another_one_follows(
    site, nursery, monkeypatch
):
    monkeypatch.setattr(deletion, "RECHECK_INTERVAL", 0)
    async with scene_of(site, a=await application(nursery), c=free_port()) as scene:
        await command(site, "set server web/c state drain")
        assert (await request_async((HOST, site.port), "/invalid")).status == 502
        await scene.change(b=await application(nursery))
        await scene.assert_kept()
        await scene.wait_for("a", "b")
        assert "server a (#" in await CommandSocket(site.sockets.admin, COMMAND_TIMEOUT).ask("show errors")
        async for attempt in Retry():
            with attempt:
                assert (await request_async((HOST, site.port), "/invalid")).status == 502
        await scene.wait_for("b")
        assert await reloads(site) == 0


async def test_server_is_kept_while_an_idle_private_connection_points_to_it(site, nursery, monkeypatch):
    monkeypatch.setattr(deletion, "RECHECK_INTERVAL", 0)
    async with scene_of(site, a=await application(nursery)) as scene:
        async with await trio.open_tcp_stream(HOST, site.port) as client:
            assert await name_behind(client) == "a"
            await scene.change(b=free_port())
            if await is_before(site, deletion.CLOSES_PRIVATE_CONNECTIONS):
                await scene.assert_kept()
        await scene.wait_for("b")
        assert await reloads(site) == 0


async def test_private_connection_does_not_follow_a_kept_server_to_its_new_address(site, nursery):
    async with (
        scene_of(site, a=await application(nursery, "1")) as scene,
        await trio.open_tcp_stream(HOST, site.port) as client,
    ):
        assert await name_behind(client) == "1"
        await scene.change()
        await scene.change(a=await application(nursery, "2"))
        async for attempt in Retry():
            with attempt:
                assert (await request_async((HOST, site.port))).text == "2"
        with suppress(trio.BrokenResourceError):  # an old worker may close the connection at any moment
            assert await name_behind(client) != "1"


@pytest.mark.parametrize("moves", [False, True])
async def test_kept_server_returns_without_a_reload(site, nursery, moves):
    port = await application(nursery)
    async with scene_of(site, a=port) as scene:
        await request_async((HOST, site.port), "/invalid")
        await scene.change()
        await scene.assert_kept()
        await scene.change(a=await application(nursery, "n") if moves else port)
        async for attempt in Retry():  # its maintenance and its first health check end independently
            with attempt:
                assert (await site.haproxy.observer.view()).servers[A].is_usable
        assert (await request_async((HOST, site.port))).text == ("n" if moves else "a")
        assert await reloads(site) == 0


@pytest.mark.parametrize(
    ("line", "safe_since"), [("force-persist if { path /test }", (3, 5)), (OWN_EXPORTER, (3, 0))]
)
async def test_option_that_can_reach_a_server_in_maintenance_keeps_it_up_to_a_limit(
    site, monkeypatch, line, safe_since
):
    monkeypatch.setattr(deletion, "MAX_KEPT", 1)
    async with scene_of(site, line, a=1, b=2, c=3) as scene:
        is_unsafe = await is_before(site, safe_since)
        await scene.change(b=2, c=3)
        if is_unsafe:
            await scene.assert_kept()
        await scene.change(c=3)
        await scene.wait_for("c")
        await full_rounds(scene.applier)
        assert await reloads(site) == int(is_unsafe)


async def test_reload_removes_a_server_that_option_persist_would_keep_using(site):
    async with scene_of(site, "option persist", a=1, b=2) as scene:
        is_unsafe = await is_before(site, (3, 5))
        await scene.change(b=2)
        await scene.wait_for("b")
        await full_rounds(scene.applier)
        assert await reloads(site) == int(is_unsafe)


async def test_worker_in_which_servers_were_deleted_unchecked_deletes_no_more(site):
    async with scene_of(site, a=1, b=2) as scene:
        await command(site, "experimental-mode on;set var proc.lb_deleting_until int(0)")
        await scene.change(b=2)
        await scene.assert_kept()


async def test_check_sends_no_request_to_a_kept_server(site):
    both, one = (Scene(site, ["option httpchk GET /"]).content(each) for each in ({"a": 1}, {}))
    async with site.running(both):
        await command(site, f"set server {A} state maint")
        servers = (await site.haproxy.observer.view()).servers
    findings = [
        list(try_health_checks(parse_config(each), ["web"], servers, FILE_ADVICE)) for each in (both, one)
    ]
    assert list(map(len, findings)) == [1, 0]
