"""A server that joins behaves like the same server in haproxy.cfg, whatever happens to the commands."""

from contextlib import suppress
from functools import partial

import msgspec
import pytest
import trio
import trio.testing

from lb.haproxy.api.client import HAProxy
from lb.haproxy.config.parser import renew_digest
from lb.policy.health import Health
from lb.policy.view import ServerName
from tests.integration.lb.haproxy.sync.applier_harness import (
    QUICK,
    applying,
    delay_reloads,
    desired,
    runs,
)
from tests.integration.lb.haproxy.sync.external_changes_harness import reloads
from tests.integration.lb.haproxy.sync.runtime_update_harness import serve, start
from tests.support.real_haproxy import HOST, HAProxySite, free_port, web_servers
from tests.support.unix_server import forward, serving_unix
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]
B = ServerName("web", "b")


def with_options(content: bytes, options: str) -> bytes:
    return renew_digest(content.replace(b"on-error fastinter", f"on-error fastinter {options}".encode()))


@pytest.mark.parametrize(
    ("executed", "is_late"), [(1, False), (2, False), pytest.param(1, True, marks=pytest.mark.system)]
)
async def test_server_serves_although_the_commands_that_add_it_are_cut_short(
    site: HAProxySite, executed: int, is_late: bool
) -> None:
    """A relay passes on only the first commands of the line, as HAProxy 2.6 does after a client timeout."""
    admin, path = site.sockets.admin, site.directory / "r.sock"

    async def relay(client: trio.SocketStream) -> None:
        async with client:
            line = await client.receive_some()
            is_cut = line.startswith(b"add server")
            if is_cut:
                line = b";".join(line.split(b";")[:executed]) + b"\n"
                await trio.sleep(1.6 if is_late else 0)
            reply = await forward(line, admin)
            with suppress(trio.BrokenResourceError):
                await client.send_all(b"" if is_cut else reply)

    async def is_checked() -> bool:
        return (await site.haproxy.observer.view()).servers[B].health is Health.UP

    config = msgspec.structs.replace(QUICK, min_reload_interval=300.0)
    async with web_servers("a", "b") as ports, site.running(old := site.content({"a": ports["a"]})):
        site.haproxy = HAProxy(
            msgspec.structs.replace(site.sockets, admin=path), runtime_timeout=1.0 if is_late else 20.0
        )
        async with serving_unix(path, relay), applying(site, config) as applier:
            await start(site, applier, old)
            delay_reloads(applier)
            applier.want(desired(site.content(ports), "b joined"))
            await serve(site, "a", "b")
            await eventually_async(is_checked)
            assert await applier._target.admin_states.set_by_operator() == {}


async def test_health_check_of_an_added_server_uses_the_proxy_protocol(site: HAProxySite, nursery) -> None:
    received, port = [], free_port()

    async def receive(stream: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):
            received.append(await stream.receive_some())

    await nursery.start(partial(trio.serve_tcp, receive, port, host=HOST))
    old, new = (with_options(site.content(servers), "send-proxy") for servers in ({}, {"b": port}))
    async with site.running(old), applying(site) as applier:
        await start(site, applier, old)
        applier.want(desired(new, "b joined"))
        await eventually_async(lambda: any(each.startswith(b"PROXY ") for each in received))
        assert await reloads(site) == 0


async def test_agent_check_that_reports_only_a_weight_lets_an_added_server_serve(site: HAProxySite) -> None:
    async def report(stream: trio.SocketStream) -> None:
        async with stream:
            with suppress(trio.BrokenResourceError):
                await stream.send_all(b"100%\n")

    port = free_port()
    async with web_servers("a", "b") as ports, trio.open_nursery() as nursery:
        await nursery.start(partial(trio.serve_tcp, report, port, host=HOST))
        old, new = (
            with_options(site.content(servers), f"agent-check agent-port {port}")
            for servers in ({"a": ports["a"]}, ports)
        )
        async with site.running(old), applying(site) as applier:
            await start(site, applier, old)
            applier.want(desired(new, "b joined"))
            await serve(site, "a", "b")
            assert await reloads(site) == 0
        nursery.cancel_scope.cancel()


@pytest.mark.system
async def test_unhealthy_added_server_is_checked_at_the_configured_interval(site: HAProxySite) -> None:
    checks = []

    async def fail(stream: trio.SocketStream) -> None:
        checks.append(trio.current_time())
        await stream.aclose()

    port = free_port()
    old, new = (
        renew_digest(site.content(servers).replace(b"backend web\n", b"backend web\n    option httpchk\n"))
        for servers in ({}, {"b": port})
    )
    async with trio.open_nursery() as nursery, site.running(old), applying(site) as applier:
        await nursery.start(partial(trio.serve_tcp, fail, port, host=HOST))
        await start(site, applier, old)
        applier.want(desired(new, "b joined"))
        await eventually_async(lambda: len(checks) >= 2)
        # Checks queue up while this process is stalled. Accept them all before the measurement starts.
        await trio.testing.wait_all_tasks_blocked()
        began, before = trio.current_time(), len(checks)
        await eventually_async(lambda: len(checks) >= before + 3)
        assert await reloads(site) == 0
        assert checks[before + 2] - began > 0.5, "two intervals of 500 ms"
        nursery.cancel_scope.cancel()


async def test_reload_that_adds_a_server_does_not_wait_for_long_connections(
    site: HAProxySite, caplog, monkeypatch
) -> None:
    monkeypatch.setattr("lb.haproxy.sync.next_action.NEW_SERVERS_TIMEOUT", 0.1)

    def content(names: str) -> bytes:
        servers = {name: ports[name] for name in names}
        return renew_digest(site.content(servers).replace(b"balance roundrobin", b"balance source"))

    config = msgspec.structs.replace(QUICK, max_old_workers=1, max_old_workers_wait=300.0)
    async with (
        web_servers("a", "b", "c") as ports,
        site.running(content("a")),
        applying(site, config) as applier,
    ):
        await start(site, applier, content("a"))
        async with await trio.open_tcp_stream(HOST, site.port) as stream:
            await stream.send_all(b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n")
            for names in ("ab", "abc"):
                applier.want(desired(content(names), names))
                await runs(site, content(names))
            assert "reload waits for old workers" in caplog.messages
