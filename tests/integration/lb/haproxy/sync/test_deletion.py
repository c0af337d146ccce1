"""A removed server stays in maintenance for as long as anything in a real HAProxy refers to it."""

import socket
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial

import msgspec
import pytest
import trio

from lb.demo.web import WebServer
from lb.haproxy.api import deletion
from lb.haproxy.api.command_socket import CommandSocket
from lb.haproxy.api.runtime import RuntimeApi
from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.config.parser import renew_digest
from lb.haproxy.render.renderer import Renderer
from lb.policy.holds import WantedStates
from lb.policy.view import ServerName
from tests.integration.lb.haproxy.sync.applier_harness import applying, desired
from tests.integration.lb.haproxy.sync.external_changes_harness import command, reloads
from tests.integration.lb.haproxy.sync.runtime_update_harness import names, serve, start
from tests.support.real_haproxy import COMMAND_TIMEOUT, HOST, Gate, free_port, web_servers
from tests.support.waiting import TIMEOUT, Retry, eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

A = ServerName("web", "a")
ENDLESS_RETRIES = ("retries 300", "no option redispatch")
NEVER_DOWN = "default-server fall 10000 observe none"
SMALL_SOCKETS = "tune.sndbuf.client 4096"


def content(site, servers, *backend_lines, global_lines=()):
    """Return a haproxy.cfg in which the path /a leads to the server `a`, as a cookie would."""
    text = site.content(servers).decode()
    rule = "use-server %[str(a)] if { path /a }"
    text = text.replace("\nbackend web\n", "\n    ".join(("\nbackend web", *backend_lines, "")) + "\n")
    text = text.replace("    use-server ", f"    {rule}\n    use-server ")
    text = text.replace("\nglobal\n", "\n    ".join(("\nglobal", *global_lines)) + "\n")
    return renew_digest(text.encode())


@asynccontextmanager
async def request(port, path, version="1.0"):
    """Send a request, and yield its connection. The connection's buffer holds only a few kB."""
    with trio.socket.socket() as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        await client.connect((HOST, port))
        await client.send(f"GET {path} HTTP/{version}\r\n\r\n".encode())
        yield trio.SocketStream(client)


async def read_all(stream):
    return b"".join([chunk async for chunk in stream])


async def view_of_a(site):
    return (await site.haproxy.observer.view()).servers[A]


async def wait_for_retry(site):
    async for attempt in Retry():
        with attempt:
            assert (await view_of_a(site)).attempts.retried


async def assert_closed_but_not_deleted(site):
    async def is_tried():
        await site.haproxy.runtime.delete([A])
        return (await site.haproxy.runtime.table()).states.get(A) is not AdminState.READY

    await eventually_async(is_tried)
    await site.haproxy.runtime.delete([A])  # HAProxy has closed the idle connections by now
    assert (await site.haproxy.runtime.table()).states.get(A) is AdminState.MAINT


async def wait_until_deleted(site):
    async for attempt in Retry():
        with attempt:
            await site.haproxy.runtime.delete([A])
            assert "a" not in await names(site)


async def swap(applier, config):
    before = applier.swaps
    applier.want(desired(config, "the servers changed"))
    await eventually_async(lambda: applier.swaps > before)


def serve_metrics(site):
    port = free_port()
    site.renderer = Renderer(msgspec.structs.replace(site.render_config, stats_bind=f"{HOST}:{port}"))
    return port


async def test_request_that_waits_for_its_retry_delays_the_deletion(site, nursery):
    port = free_port()
    config = content(site, {"a": port}, *ENDLESS_RETRIES, "option persist")
    async with site.running(config), request(site.port, "/a") as client:
        await wait_for_retry(site)
        await assert_closed_but_not_deleted(site)
        await nursery.start(WebServer("a", 0).run, HOST, port)
        assert b" 200 " in await read_all(client)
        await wait_until_deleted(site)


async def test_server_is_connecting_only_until_its_request_has_a_connection(site, nursery):
    port = free_port()
    config = content(site, {"a": port}, *ENDLESS_RETRIES, "option persist")
    async with site.running(config), request(site.port, "/a"):
        await wait_for_retry(site)
        assert deletion.connecting(await site.haproxy.runtime.streams()) == {A}
        (listener,) = await trio.open_tcp_listeners(port, host=HOST)
        async with listener:
            async for attempt in Retry():
                with attempt:
                    streams = await site.haproxy.runtime.streams()
                    assert " srv=a " in streams
                    assert not deletion.connecting(streams)


async def relayed(site, nursery, before_command):
    """Return a client whose commands reach HAProxy only after `before_command` has returned."""

    async def relay(stream):
        line = (await read_all(stream)).decode().strip()
        await before_command(line)
        await stream.send_all((await CommandSocket(site.sockets.admin, COMMAND_TIMEOUT).ask(line)).encode())

    path, listener = site.directory / "relay", trio.socket.socket(socket.AF_UNIX)
    await listener.bind(str(path))
    listener.listen()
    await nursery.start(trio.serve_listeners, relay, [trio.SocketListener(listener)])
    return RuntimeApi(CommandSocket(path, TIMEOUT))


@pytest.mark.parametrize("step", range(4))
async def test_request_that_arrives_at_any_step_of_a_deletion_never_has_a_deleted_server(site, nursery, step):
    sent, config = [], content(site, {"a": free_port()}, *ENDLESS_RETRIES, NEVER_DOWN)

    async def is_handled():
        view = await site.haproxy.observer.view()
        return view.servers[A].attempts.retried or view.backends["web"].errors

    async def before_command(line):
        if len(sent) == step:
            await clients.enter_async_context(request(site.port, "/a"))
            await eventually_async(is_handled)
        sent.append(line)
        if "del server" in line:
            assert not (await view_of_a(site)).attempts.started

    async with site.running(config), AsyncExitStack() as clients:
        await command(site, "disable health web/a")
        async for attempt in Retry():
            with attempt:
                assert not (await view_of_a(site)).check.is_running
        await command(site, "set server web/a health up")
        await (await relayed(site, nursery, before_command)).delete([A])
        assert len(sent) > step


async def test_blocked_deletion_lists_many_streams_rarely(site, nursery, monkeypatch):
    monkeypatch.setattr(deletion, "LISTED_PER_SECOND", 0.001)
    sent, b = [], ServerName("web", "b")

    async def record(line):
        sent.append(line)

    config = content(site, {"a": free_port(), "b": free_port()}, *ENDLESS_RETRIES, "option persist")
    async with site.running(config), request(site.port, "/a"):
        await wait_for_retry(site)
        runtime = await relayed(site, nursery, record)
        for _ in range(10):
            await runtime.delete([A])
        assert sent.count(deletion.LIST_STREAMS) <= 2
        await runtime.delete([A, b])
        assert await names(site) == {"a"}, "the next server does not wait"


async def test_deletion_of_another_server_does_not_restart_the_time_in_maintenance(site, monkeypatch):
    monkeypatch.setattr(deletion, "MAX_INSPECTED_APPLETS", -1)
    monkeypatch.setattr(deletion, "MAX_UNVERIFIED_TIME", 0.2)
    async with site.running(site.content({name: free_port() for name in "ab"})):
        await site.haproxy.runtime.delete([A])
        await trio.sleep(0.2)
        await site.haproxy.runtime.delete([ServerName("web", "b")])
        await site.haproxy.runtime.delete([A])
        assert await names(site) == {"b"}


async def test_slow_cache_hit_and_peer_do_not_delay_the_deletion(site, nursery):
    async def respond(stream):
        await stream.receive_some()
        head = b"HTTP/1.1 200 OK\r\nCache-Control: max-age=600\r\nContent-Length: 400000\r\n\r\n"
        await stream.send_all(head + bytes(400_000))

    port, peers = free_port(), free_port()
    await nursery.start(partial(trio.serve_tcp, respond, port, host=HOST))
    config = f"""global
        stats socket {site.sockets.admin} level admin
        localpeer here
        {SMALL_SOCKETS}
    peers all
        peer here {HOST}:{peers}
        table clients type ip size 1
    cache files
        total-max-size 2
        max-object-size 500000
    listen web
        mode http
        bind {HOST}:{site.port}
        http-request cache-use files
        http-response cache-store files
        server a {HOST}:{port}
    """
    admin = CommandSocket(site.sockets.admin, COMMAND_TIMEOUT)
    get = partial(request, site.port, "/", "1.1\r\nHost: a\r\nConnection: close")
    async with site.running(config.strip().encode() + b"\n"):
        async with get() as first:
            await read_all(first)
        async with get() as slow:
            await slow.receive_some(1)
            async for attempt in Retry():
                with attempt:
                    async with await trio.open_tcp_stream(HOST, peers):
                        assert "applet=<PEER>" in await admin.ask("show sess all")
                        await site.haproxy.runtime.delete([A])
                        assert "a" not in await names(site)
            assert "applet=<CACHE>" in await admin.ask("show sess all")


async def test_finished_response_that_its_client_has_not_read_delays_the_deletion(site, nursery):
    body = b"x" * 200_000

    async def respond(stream):
        with suppress(trio.BrokenResourceError):  # a health check
            await stream.receive_some()
            await stream.send_all(b"HTTP/1.0 200 OK\r\n\r\n" + body)

    port = free_port()
    await nursery.start(partial(trio.serve_tcp, respond, port, host=HOST))
    config = f"""global
        stats socket {site.sockets.admin} level admin
        tune.bufsize 262144
        maxconn 10
        {SMALL_SOCKETS}
    listen web
        mode tcp
        bind {HOST}:{site.port}
        server a {HOST}:{port}
    """
    async with site.running(config.strip().encode() + b"\n"), request(site.port, "/") as client:
        await client.send_eof()
        await client.receive_some(1)
        await command(site, "set server web/a state maint")  # newer versions still count the request
        await assert_closed_but_not_deleted(site)
        assert (await read_all(client)).endswith(body)
        await wait_until_deleted(site)


@pytest.mark.parametrize("path", ["/metrics", "/"])
async def test_paused_scrape_delays_the_deletion(site, path):
    metrics = serve_metrics(site)
    servers = {"a": free_port()} | {f"s{number}": free_port() for number in range(40)}
    config = content(site, servers, global_lines=[SMALL_SOCKETS])
    async with site.running(config), request(metrics, path) as scrape:
        await scrape.receive_some(1)
        await assert_closed_but_not_deleted(site)
        assert (b'"web/a"' if path == "/" else b'server="a"') in await read_all(scrape)
        await wait_until_deleted(site)


@pytest.mark.parametrize("path", ["/metrics", "/metrics?scope=server"])
async def test_only_a_scrape_that_begins_during_a_deletion_omits_servers_in_maintenance(site, path):
    metrics = serve_metrics(site)

    async def scraped_servers():
        async with request(metrics, path) as scrape:
            text = (await read_all(scrape)).decode()
        assert ("haproxy_frontend_" in text) is ("scope" not in path)
        return {name for name in "abc" if f'server="{name}"' in text}

    async with site.running(site.content({name: free_port() for name in "abc"})):
        await command(site, "set server web/b state maint")
        assert await scraped_servers() == {"a", "b", "c"}
        async for attempt in Retry():
            with attempt:
                await command(site, deletion.LIST_STREAMS)
                assert await scraped_servers() == {"a", "c"}
        await wait_until_deleted(site)
        assert await scraped_servers() == {"b", "c"}


async def test_site_with_too_many_streams_to_list_deletes_only_after_a_long_time(site, monkeypatch):
    monkeypatch.setattr(deletion, "MAX_LISTED_REQUESTS", 0)
    monkeypatch.setattr(deletion, "MAX_UNVERIFIED_TIME", 1)
    gate = Gate()
    async with web_servers("b", gate=gate) as ports, site.running(site.content({"a": free_port(), **ports})):
        async with request(site.port, "/"):
            await eventually_async(lambda: gate.requests)
            async for attempt in Retry():
                with attempt:
                    assert (await view_of_a(site)).unchanged_for >= 1
            await site.haproxy.runtime.delete([A])
            assert "a" in await names(site), "only the time in maintenance counts"
            await wait_until_deleted(site)
        gate.open()


@asynccontextmanager
async def removed_while_closed(site, ports, gate, *lines, moves=False):
    """Remove the server `a` while it is in maintenance and has a request. Yield the applier."""
    both, one = content(site, ports, *lines), content(site, {"b": ports["b"]}, *lines)
    async with site.running(both), applying(site) as applier:
        await start(site, applier, both)
        async with request(site.port, "/a"):
            await eventually_async(lambda: gate.requests)
            states = applier._target.admin_states
            states.want(WantedStates(maintenance=frozenset([A])))
            await states.reconcile()
            await swap(applier, one)
            states.want(WantedStates())
            await states.reconcile()
            assert (await site.haproxy.runtime.table()).states[A] is AdminState.MAINT
            yield applier
            may_reload = moves and (await site.haproxy.runtime.table()).reuses_moved_connections
            assert may_reload or await reloads(site) == 0
            gate.open()


@pytest.mark.parametrize("moves", [False, True])
async def test_closed_server_that_returns_before_its_deletion_must_pass_a_health_check(site, nursery, moves):
    gate, new_port = Gate(), free_port()
    async with (
        web_servers("a", gate=gate) as slow,
        web_servers("b") as quick,
        removed_while_closed(site, slow | quick, gate, NEVER_DOWN, moves=moves) as applier,
    ):
        await command(site, f"set server {A} check-port {new_port}")
        returned = {"a": new_port} if moves else slow
        await swap(applier, content(site, returned | quick, NEVER_DOWN))
        server = await view_of_a(site)
        assert not server.is_reachable
        if not moves:  # a move can need a reload, until which the server stays in maintenance
            assert server.is_down
        gate.open()
        await nursery.start(WebServer("a", 0).run, HOST, new_port)
        await serve(site, "a", "b")


async def test_new_member_at_the_address_of_a_closed_server_needs_no_reload(site):
    gate, cookie = Gate(), ("cookie SRV insert indirect nocache dynamic", "dynamic-cookie-key k")
    async with (
        web_servers("a", gate=gate) as slow,
        web_servers("b") as quick,
        removed_while_closed(site, slow | quick, gate, *cookie) as applier,
    ):
        reused = content(site, {"c": slow["a"]} | quick, *cookie)
        await swap(applier, reused)
        async for attempt in Retry():
            with attempt:
                assert (await site.haproxy.observer.view()).servers[ServerName("web", "c")].is_usable
        assert await names(site) == {"a", "b", "c"}


@pytest.mark.parametrize("operators_state", ["ready", "drain", "maint"])
async def test_server_that_returns_before_its_deletion_gets_the_state_that_it_had(site, operators_state):
    metrics = serve_metrics(site)
    others = {f"s{number}": free_port() for number in range(40)}
    both = content(site, {"a": free_port()} | others, global_lines=[SMALL_SOCKETS])
    async with site.running(both), applying(site) as applier, request(metrics, "/metrics") as scrape:
        await start(site, applier, both)
        states = applier._target.admin_states
        states.want(WantedStates())
        await command(site, f"set server web/a state {operators_state}")
        await scrape.receive_some(1)
        await swap(applier, content(site, others, global_lines=[SMALL_SOCKETS]))
        await states.reconcile()
        assert (await site.haproxy.runtime.table()).states[A] is AdminState.MAINT
        assert (A in await states.set_by_policy()) is (operators_state == "ready")
        await swap(applier, both)
        await states.reconcile()
        assert (await site.haproxy.runtime.table()).states[A] == operators_state
        assert await reloads(site) == 0
