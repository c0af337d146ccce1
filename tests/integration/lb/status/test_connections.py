"""The status, the log and the metrics say when HAProxy is full, and the status omits removed servers."""

import logging
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import trio

from gossip.drain.health_query import HEALTH, ONLY_BACKENDS, decode_health
from gossip.serf.queries import QueryRequest
from lb.haproxy.api.command_socket import CommandSocket
from lb.status.connections import ConnectionMonitor
from tests.integration.lb.daemon.daemon_harness import request
from tests.integration.lb.haproxy.sync.runtime_update_harness import names
from tests.integration.lb.run_harness import balancing
from tests.support.real_haproxy import HOST, web_servers
from tests.support.waiting import TIMEOUT, Retry, eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]


async def expect(site, severity, text):
    async for attempt in Retry():
        with attempt:
            status = await request(site)
            assert (status["severity"], status["verdict"]) == (severity, "ok")
            assert text in status["headline"]


@pytest.mark.parametrize(("key", "owner"), [("global_lines", "HAProxy"), ("defaults_lines", "frontend http")])
async def test_idle_clients_that_fill_haproxy_are_reported_until_they_leave(site, caplog, key, owner):
    caplog.set_level(logging.INFO, "lb")
    settings = {key: ["maxconn 10"], "timeout_http_request": "5m", "timeout_client": "5m"}
    async with web_servers("a") as ports, balancing(site, haproxy=settings) as scene:

        async def severity_for(payload):
            query = QueryRequest(name=HEALTH, payload=payload, wants_acks=False, timeout=TIMEOUT)
            (response,) = await scene.agent.queries.collect(query, 1)
            return decode_health(response.payload)[0].severity

        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        await expect(site, "ok", "1 of 1")
        async with AsyncExitStack() as clients:
            for _ in range(9):
                await clients.enter_async_context(await trio.open_tcp_stream(HOST, site.port))
            await expect(site, "warning", f"{owner} uses 9 of 10 connections: raise")
            metrics = {each.name: each for each in await scene.balancer._control_plane._reporter.collect()}
            assert metrics["gossip_lb_maxconn_ratio"].samples == {"": 0.9}
            assert not await trio.Path(f"{site.sockets.admin}.full").exists()
            await clients.enter_async_context(await trio.open_tcp_stream(HOST, site.port))
            await expect(site, "critical", f"{owner} uses 10 of 10 connections: raise")
            await eventually_async(Path(f"{site.sockets.admin}.full").exists)
            assert (await severity_for(b""), await severity_for(ONLY_BACKENDS)) == ("critical", "ok")
        await expect(site, "ok", "1 of 1")
        await eventually_async(lambda: "free connections" in caplog.text)
    levels = [each.levelname for each in caplog.records if getattr(each, "event", "") == "lb.maxconn"]
    assert levels == ["WARNING", "ERROR", "INFO"]


async def test_server_that_awaits_its_deletion_does_not_count_as_drained(site, monkeypatch):
    monkeypatch.setattr("lb.haproxy.api.deletion.MAX_LISTED_REQUESTS", -1)
    async with web_servers("a", "b") as ports, balancing(site) as scene:
        _, leaving = [await scene.join_server(name, port) for name, port in ports.items()]
        await scene.runs("a", "b")
        await leaving.leave()
        await expect(site, "ok", "1 of 1")
        assert (await request(site))["backends"][0]["drained"] == 0
        assert await names(site) == {"a", "b"}


async def test_full_haproxy_that_no_longer_responds_is_not_reported_as_full(site):
    """The marker of a full HAProxy would keep the floating address on a dead load balancer."""
    content = (
        site.content({})
        .replace(b"\nglobal\n", b"\nglobal\n    maxconn 1\n")
        .replace(b"request 10s", b"request 5m")
    )
    monitor = ConnectionMonitor(CommandSocket(site.sockets.admin, TIMEOUT), site.haproxy.observer)
    async with site.running(content), trio.open_nursery() as nursery:
        async with await trio.open_tcp_stream(HOST, site.port):
            nursery.start_soon(monitor.run)
            await eventually_async(Path(f"{site.sockets.admin}.full").exists)
            site.sockets.admin.unlink()
            await eventually_async(lambda: monitor.usage.share == 0)
        nursery.cancel_scope.cancel()
