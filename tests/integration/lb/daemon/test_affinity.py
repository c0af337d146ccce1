"""The policy learns from the running haproxy.cfg which backends tie clients to their servers."""

import pytest

from tests.integration.lb.daemon.daemon_harness import wait_for_polls
from tests.integration.lb.run_harness import balancing
from tests.support.waiting import Retry

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

STICKY = {
    "cookie": {"sticky_cookie": "SERVER"},
    "source": {"lines": ["balance source"]},
    "uri": {"lines": ["balance uri", "hash-type consistent"]},
    "table": {"lines": ["stick-table type ip size 1k", "stick on src"]},
}
BACKENDS = ("plain", *STICKY)


async def wait_until_sticky(scene, backends) -> None:
    async for attempt in Retry():
        with attempt:
            await wait_for_polls(scene, 1)
            assert scene.balancer._controller.policy.sticky_backends == backends


async def test_each_kind_of_affinity_makes_a_backend_sticky_until_a_reload_removes_it(site):
    async with balancing(site, backends=BACKENDS, backend=STICKY) as scene:
        await scene.join("host", **{"svc.plain": "1"})
        await wait_until_sticky(scene, set(STICKY))
        await scene.reload(backends=BACKENDS, backend={"plain": STICKY["source"]})
        await wait_until_sticky(scene, {"plain"})
