"""Requests stuck on an unresponsive server: when they fail over to another server, and when they stay."""

import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from random import Random

import pytest
import trio

from lb.demo.http import make_response
from lb.demo.load import Load, LoadTarget
from lb.policy.traffic.hung import POLL_INTERVAL
from lb.policy.view import ServerName
from tests.integration.lb.run_harness import Balanced, balancing
from tests.integration.lb.sync.external_changes_harness import command
from tests.support.real_haproxy import HOST, HAProxySite, web_servers
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]
SILENT = ServerName("web", "silent")
POLLS = 10
"""A failover needs about three polls once all its signals agree."""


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


@pytest.mark.needs("net_admin")
async def test_requests_fail_over_from_a_hung_host_until_it_recovers(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    def logged() -> list[str]:
        return [r.getMessage() for r in caplog.records if getattr(r, "event", "") == "lb.silent"]

    with socket.create_server((HOST, 0)) as frozen:  # the kernel accepts connections that are never read
        async with with_unresponsive_server(site, frozen.getsockname()[1]) as (scene, load):
            scene.crash("silent")
            await eventually_async(logged, 60)
            load.stop()
            await eventually_async(lambda: load.tally.sent == load.tally.answered + load.tally.failed)
            assert load.tally.failures == {}
            assert (await scene.haproxy.observer.view()).servers[SILENT].is_drained
            frozen.close()  # connections are now refused, which counts as a response
            await eventually_async(lambda: len(logged()) == 2)
            assert logged()[1] == "silent server answers again"


@pytest.mark.system
async def test_hung_host_keeps_the_requests_that_haproxy_would_not_retry(site: HAProxySite, caplog) -> None:
    settings = {"haproxy": {"defaults_lines": ["retry-on conn-failure"]}}
    with socket.create_server((HOST, 0)) as frozen:
        async with with_unresponsive_server(site, frozen.getsockname()[1], **settings) as (scene, _):
            scene.crash("silent")
            await eventually_async(lambda: "server and agent are silent" in caplog.text, 60)
            await assert_requests_stay(scene, more=False)


@pytest.mark.parametrize("is_down", [pytest.param(False, marks=pytest.mark.system), True], ids=["UP", "DOWN"])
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


@pytest.mark.system
async def test_responsive_server_with_a_dead_agent_keeps_its_requests(site: HAProxySite) -> None:
    async def respond_only_to_probes(stream: trio.SocketStream) -> None:
        if (await stream.receive_some()).startswith(b"OPTIONS"):
            await stream.send_all(make_response(b"", "silent", closes=True))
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
