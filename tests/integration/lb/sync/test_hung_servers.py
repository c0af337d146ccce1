"""Requests at a server that answers nothing: who gets another one, and who has to wait."""

import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from random import Random

import pytest
import trio

from lb.demo.http import make_answer
from lb.demo.load import Load, Target
from lb.haproxy.config.parser import ServerName
from tests.integration.lb.sync.test_external_changes import command
from tests.integration.lb.test_run import Balanced, balancing
from tests.support.real_haproxy import HOST, Site, eventually, web_servers

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]
SILENT = ServerName("web", "silent")


@asynccontextmanager
async def balanced_beside(site: Site, port: int) -> AsyncIterator[tuple[Balanced, Load]]:
    """Balance two servers that answer and one at `port` that does not, under requests."""
    load = Load(Target(HOST, site.port))
    async with web_servers("a", "b") as ports, balancing(site) as scene, trio.open_nursery() as nursery:
        for name, at in (ports | {"silent": port}).items():
            await scene.join_server(name, at)
        await scene.runs("a", "b", "silent")
        nursery.start_soon(partial(load.run_open_loop, 20.0, 1.0, Random(1)))
        await eventually(partial(waiting, scene))
        yield scene, load
        nursery.cancel_scope.cancel()


async def waiting(scene: Balanced) -> int:
    """Return how many requests wait at the silent server."""
    return (await scene.haproxy.runtime.statistics())[SILENT].sessions


async def assert_requests_stay(scene: Balanced, *, more: bool = True) -> None:
    before = await waiting(scene)
    await trio.sleep(3.0)
    assert before > 0
    assert await waiting(scene) >= before + more


async def test_others_answer_once_gossip_misses_the_host_as_well_until_it_lives_again(
    site: Site, caplog: pytest.LogCaptureFixture
) -> None:
    def told() -> list[str]:
        return [r.getMessage() for r in caplog.records if getattr(r, "event", "") == "lb.silent"]

    with socket.create_server((HOST, 0)) as frozen:  # its kernel accepts connections, and nobody reads
        async with balanced_beside(site, frozen.getsockname()[1]) as (scene, load):
            scene.crash("silent")
            await eventually(told, 60)
            load.stop()
            await eventually(lambda: load.tally.sent == load.tally.answered + load.tally.failed)
            assert load.tally.failures == {}
            status = (await scene.haproxy.runtime.statistics())[SILENT].status
            assert status.startswith("DRAIN")
            frozen.close()  # its kernel refuses from now on, which is a sign of life
            await eventually(lambda: len(told()) == 2)
            assert told()[1] == "silent server answers again"


@pytest.mark.parametrize("is_down", [False, True], ids=["UP", "DOWN"])
async def test_the_only_server_keeps_its_requests(site: Site, is_down: bool) -> None:
    async with balancing(site) as scene, trio.open_nursery() as nursery:
        with socket.create_server((HOST, 0)) as frozen:
            await scene.join("witness")
            await scene.join_server("silent", frozen.getsockname()[1])
            await scene.runs("silent")
            load = Load(Target(HOST, site.port))
            nursery.start_soon(partial(load.run_open_loop, 20.0, 1.0, Random(1)))
            await eventually(partial(waiting, scene))
            if is_down:
                await command(site, f"disable health {SILENT};set server {SILENT} health down")
            scene.crash("silent")
            await eventually(lambda: scene.agent.driver.node.is_suspect("silent"))
            await assert_requests_stay(scene, more=not is_down)
            nursery.cancel_scope.cancel()


async def test_a_server_whose_agent_lives_keeps_its_requests(site: Site) -> None:
    with socket.create_server((HOST, 0)) as slow:
        async with balanced_beside(site, slow.getsockname()[1]) as (scene, _):
            await assert_requests_stay(scene)


async def test_a_server_whose_agent_alone_died_keeps_its_requests(site: Site) -> None:
    async def answer_to_us_alone(stream: trio.SocketStream) -> None:
        if (await stream.receive_some()).startswith(b"OPTIONS"):
            await stream.send_all(make_answer(b"", "silent", closes=True))
        else:
            await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        serve = partial(trio.serve_tcp, answer_to_us_alone, 0, host=HOST)
        (listener,) = await nursery.start(serve)
        async with balanced_beside(site, listener.socket.getsockname()[1]) as (scene, _):
            scene.crash("silent")
            await eventually(lambda: scene.agent.driver.node.is_suspect("silent"))
            await assert_requests_stay(scene)
        nursery.cancel_scope.cancel()
