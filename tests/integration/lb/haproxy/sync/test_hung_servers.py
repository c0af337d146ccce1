"""An unresponsive server keeps its requests. New requests avoid it only if its whole host hangs."""

import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from math import inf
from random import Random

import pytest
import trio

from lb.demo.load import Load, LoadTarget
from lb.policy.traffic import hung
from lb.policy.traffic.hung import POLL_INTERVAL
from lb.policy.view import ServerName, Traffic
from tests.integration.lb.haproxy.sync.external_changes_harness import command
from tests.integration.lb.run_harness import Balanced, balancing
from tests.support.real_haproxy import HOST, HAProxySite, web_servers
from tests.support.waiting import Retry, eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio, pytest.mark.system]  # the probes have real timeouts
SILENT = ServerName("web", "silent")
POLLS = 10
"""A drain needs about three polls once all its signals agree."""


@asynccontextmanager
async def with_unresponsive_server(
    site: HAProxySite, port: int, **settings: object
) -> AsyncIterator[tuple[Balanced, Load]]:
    """Send load to two healthy servers and to one unresponsive server at `port`."""
    load = Load(LoadTarget(HOST, site.port))
    async with (
        web_servers("a", "b") as ports,
        balancing(site, **settings) as scene,
        trio.open_nursery() as nursery,
    ):
        for name, at in (ports | {"silent": port}).items():
            await scene.join_server(name, at)
        await scene.runs("a", "b", "silent")
        nursery.start_soon(partial(load.run_open_loop, 20.0, 1.0, Random(1)))
        await eventually_async(partial(waiting_requests, scene))
        yield scene, load
        nursery.cancel_scope.cancel()


async def waiting_requests(scene: Balanced) -> int:
    """Return the number of requests that are waiting on the unresponsive server."""
    return (await scene.haproxy.observer.view()).servers[SILENT].requests


async def assert_requests_stay(scene: Balanced, *, more: bool = True) -> None:
    before = await waiting_requests(scene)
    for _ in range(POLLS):
        await scene.balancer._core.target.haproxy.observer.next_view(POLL_INTERVAL)
    assert before > 0
    assert await waiting_requests(scene) >= before + more


async def test_new_requests_avoid_a_hung_host_until_it_recovers(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    def logged() -> list[str]:
        return [r.getMessage() for r in caplog.records if getattr(r, "event", "") == "lb.silent"]

    with socket.create_server((HOST, 0)) as frozen:  # the kernel accepts connections that are never read
        async with with_unresponsive_server(site, frozen.getsockname()[1]) as (scene, _):
            scene.crash("silent")
            await eventually_async(logged, 60)
            async for attempt in Retry():
                with attempt:
                    assert (await scene.haproxy.observer.view()).servers[SILENT].is_drained
            await assert_requests_stay(scene, more=False)
            frozen.close()  # connections are now refused, which counts as a response
            await eventually_async(lambda: len(logged()) == 2)
            assert logged()[1] == "silent server answers again"


async def test_hung_host_with_sticky_clients_is_drained_before_it_goes_into_maintenance(
    site: HAProxySite, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = {"backend": {"web": {"sticky_cookie": "SRV"}}}
    monkeypatch.setattr(hung, "SESSION_TIME", inf)
    with socket.create_server((HOST, 0)) as frozen:
        async with with_unresponsive_server(site, frozen.getsockname()[1], **settings) as (scene, _):
            scene.crash("silent")
            for traffic in Traffic.DRAINED, Traffic.MAINTENANCE:
                async for attempt in Retry():
                    with attempt:
                        assert (await scene.haproxy.observer.view()).servers[SILENT].traffic is traffic
                assert scene.balancer._core.controller.policy.sticky_backends == {"web"}
                monkeypatch.setattr(hung, "SESSION_TIME", 0.0)


@pytest.mark.parametrize("is_down", [False, True], ids=["UP", "DOWN"])
async def test_only_server_keeps_its_requests(site: HAProxySite, is_down: bool) -> None:
    async with balancing(site) as scene, trio.open_nursery() as nursery:
        with socket.create_server((HOST, 0)) as frozen:
            await scene.join("witness")
            await scene.join_server("silent", frozen.getsockname()[1])
            await scene.runs("silent")
            load = Load(LoadTarget(HOST, site.port))
            nursery.start_soon(partial(load.run_open_loop, 20.0, 1.0, Random(1)))
            await eventually_async(partial(waiting_requests, scene))
            if is_down:
                await command(site, f"disable health {SILENT};set server {SILENT} health down")
            scene.crash("silent")
            await eventually_async(lambda: scene.agent.driver.node.is_suspect("silent"))
            await assert_requests_stay(scene, more=not is_down)
            nursery.cancel_scope.cancel()


async def test_server_with_a_live_agent_keeps_its_requests(site: HAProxySite) -> None:
    with socket.create_server((HOST, 0)) as slow:
        async with with_unresponsive_server(site, slow.getsockname()[1]) as (scene, _):
            await assert_requests_stay(scene)


async def test_responsive_server_with_a_dead_agent_keeps_its_requests(site: HAProxySite) -> None:
    async def respond_only_to_probes(stream: trio.SocketStream) -> None:
        if (await stream.receive_some()).startswith(b"OPTIONS"):
            await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
        else:
            await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        serve = partial(trio.serve_tcp, respond_only_to_probes, 0, host=HOST)
        (listener,) = await nursery.start(serve)
        async with with_unresponsive_server(site, listener.socket.getsockname()[1]) as (scene, _):
            scene.crash("silent")
            await eventually_async(lambda: scene.agent.driver.node.is_suspect("silent"))
            await assert_requests_stay(scene)
        nursery.cancel_scope.cancel()
