"""Another process starts HAProxy as soon as gossip-lb has written the first haproxy.cfg, as in the image."""

import pytest
import trio

from tests.integration.lb.run_harness import balancing
from tests.support.real_haproxy import HAProxySite
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]


async def test_member_that_joins_before_haproxy_responds_causes_no_reload(site: HAProxySite) -> None:
    supervisor = site.supervisor()
    async with balancing(site, start_haproxy=False) as scene, trio.open_nursery() as nursery:
        await scene.join_server("web-1", 1)
        await eventually_async(lambda: len(scene.agent.members()) == 2)
        try:
            await nursery.start(supervisor.run)
            await scene.runs("web-1")
            await scene.balancer._applier.wait_until_idle()
            assert (await scene.haproxy.master.processes()).reloads == 0
            assert scene.balancer._applier._state.reloaded_at == float("-inf")
        finally:
            nursery.cancel_scope.cancel()
            with trio.CancelScope(shield=True):
                await supervisor.stop()
