"""A server that gets no requests, or may be dead, is no reason to drain the last one that answers."""

import pytest
import trio

from lb.policy.rules import STALE_CHECK_TIME
from tests.integration.lb.haproxy.sync.external_changes_harness import command
from tests.integration.lb.haproxy.sync.runtime_update_harness import answers, serve
from tests.integration.lb.run_harness import Balanced, balancing
from tests.integration.lb.user_config_harness import FLAGS, write
from tests.support.real_haproxy import HAProxySite, web_servers
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]


async def assert_b_serves_on(site: HAProxySite, scene: Balanced) -> None:
    """Drain it as an operator does."""
    scene.balancer._controller.drain({"b": 0})
    await scene.balancer._controller.review()
    await scene.balancer._core.target.admin_states.reconcile()
    assert await answers(site) == {"b"}


async def test_a_server_that_an_operator_drained_at_haproxy_does_not_take_over(site: HAProxySite) -> None:
    async with web_servers("a", "b") as ports, balancing(site) as scene:
        for name, port in ports.items():
            await scene.join_server(name, port)
        await scene.runs("a", "b")
        await serve(site, "a", "b")
        await trio.sleep(STALE_CHECK_TIME)  # until then, the health of a new server does not count
        await command(site, "set server web/a state drain")
        await assert_b_serves_on(site, scene)


async def test_a_server_without_a_check_whose_agent_is_missed_does_not_take_over(site: HAProxySite) -> None:
    write(site, lambda text: text.replace("option httpchk GET /", "default-server no-check"))
    async with web_servers("b") as ports, balancing(site, **FLAGS) as scene:
        async with web_servers("a") as dying:
            for name, port in (ports | dying).items():
                await scene.join_server(name, port)
            await scene.runs("a", "b")
            await serve(site, "a", "b")
        scene.crash("a")
        await eventually_async(lambda: scene.agent.driver.node.is_suspect("a"))
        await assert_b_serves_on(site, scene)
