"""With default settings, requests avoid a dead application, and another application at a former address."""

from functools import partial

import pytest
import trio

from gossip.serf.tags import SUPERVISED
from gossip.system.backoff import Backoff
from lb.demo.web import WebServer
from lb.policy.health import Health
from lb.policy.rotation import Cause
from lb.policy.rules import CONFIRMATION_TIME
from tests.integration.lb.daemon.daemon_harness import wait_for_polls
from tests.integration.lb.daemon.traffic_harness import HOUR, fail_request, is_drained, is_in_rotation
from tests.integration.lb.run_harness import Balanced, balancing
from tests.integration.lb.user_config_harness import get
from tests.support.real_haproxy import HOST, HAProxySite, web_servers
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]


async def join_container(scene: Balanced, name: str, port: int) -> None:
    await scene.join(name, **{"svc.web": str(port), SUPERVISED: "1"})


async def is_served_only_by(site: HAProxySite, name: str) -> bool:
    return all([name in await get(site) for _ in range(6)])


async def test_a_server_that_answers_only_500_is_ejected(site, monkeypatch) -> None:
    async def request_and_check() -> bool:
        await get(site)
        return await is_drained(scene, "bad")

    monkeypatch.setattr("lb.policy.traffic.ejection.BACKOFF", Backoff(HOUR, HOUR))
    monkeypatch.setattr("lb.policy.traffic.ejection.SILENCE_TIME", 0.5)
    async with web_servers("good") as ports, trio.open_nursery() as nursery:
        (listener,) = await nursery.start(partial(trio.serve_tcp, fail_request, 0, host=HOST))
        async with balancing(site) as scene:
            await scene.join_server("good", ports["good"])
            await scene.join_server("bad", listener.socket.getsockname()[1])
            await scene.runs("good", "bad")
            await eventually_async(request_and_check)
            assert await is_served_only_by(site, "good")
        nursery.cancel_scope.cancel()


async def test_another_application_at_the_address_of_a_crashed_container_gets_no_request(site, monkeypatch):
    def is_unverified() -> bool:
        return Cause.UNVERIFIED in scene.balancer._core.controller.decisions.draining.values()

    # The other application must listen before the server is removed, however slow the machine is.
    monkeypatch.setitem(CONFIRMATION_TIME, Health.REFUSED, HOUR)
    async with (
        web_servers("good") as good,
        balancing(site, health_check_interval="100ms") as scene,
        trio.open_nursery() as nursery,
    ):
        await join_container(scene, "good", good["good"])
        async with web_servers("crashed") as crashed:
            await join_container(scene, "crashed", crashed["crashed"])
            await scene.runs("good", "crashed")
            await wait_for_polls(scene, 2)
            scene.crash("crashed")
        await eventually_async(is_unverified)
        await nursery.start(partial(WebServer("other", 0.0).run, HOST, crashed["crashed"]))
        await eventually_async(partial(is_drained, scene, "crashed"))
        await wait_for_polls(scene, 3)
        assert await is_served_only_by(site, "good")

        await join_container(scene, "crashed", crashed["crashed"])
        await eventually_async(partial(is_in_rotation, scene, "crashed"))
        nursery.cancel_scope.cancel()
