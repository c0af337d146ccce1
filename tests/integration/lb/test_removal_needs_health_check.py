"""A gossip failure alone never removes a server that a real HAProxy reports as UP."""

from functools import partial

import msgspec
import pytest
import trio

from gossip.agent import service
from lb.peers.cache import read_peer_cache, seeds
from tests.integration.lb.run_harness import Balanced, agent_config, balancing, lb_config
from tests.support.real_haproxy import HAProxySite, web_servers
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio, pytest.mark.system]


async def decide_after(scene: Balanced, seconds: float) -> None:
    """Return once the policy has decided again, at least `seconds` from now, and HAProxy has the result."""
    await trio.sleep(seconds)
    await scene.balancer._controller.review()
    await scene.runs(*sorted(server.name for server in scene.balancer._controller.decisions.plan.servers))


async def test_killing_the_agents_of_three_of_four_healthy_servers_removes_none(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    async with web_servers("a", "b", "c", "d") as ports, balancing(site) as scene:
        for name in "abcd":
            await scene.join_server(name, ports[name])
        await scene.runs("a", "b", "c", "d")
        for name in "abc":
            scene.crash(name)
        await eventually_async(lambda: "disputed" in scene.balancer._controller.state, 60)
        await decide_after(scene, 2.0)
        assert scene.servers() == ["a", "b", "c", "d"]
        await scene.join_server("a", ports["a"])
        await scene.join_server("b", ports["b"])
        await scene.join_server("c", ports["c"])
        await eventually_async(lambda: "disputed" not in scene.balancer._controller.state, 60)
    assert scene.servers() == ["a", "b", "c", "d"]


async def test_healthy_restored_servers_stay_when_gossip_knows_only_a_new_member(site: HAProxySite) -> None:
    async with web_servers("a", "b", "c", "d") as ports:
        site.config.write_bytes(site.content({name: ports[name] for name in "abc"}))
        async with balancing(site, settle_max=2.0) as scene:
            await scene.join_server("d", ports["d"])
            await scene.runs("a", "b", "c", "d")
            await eventually_async(lambda: "disputed" in scene.balancer._controller.state, 60)
            await decide_after(scene, 3.0)
            assert scene.servers() == ["a", "b", "c", "d"]


async def test_a_balancer_restarted_without_seeds_joins_the_servers_of_its_last_run(
    site: HAProxySite,
) -> None:
    async with web_servers("a", "b") as ports, balancing(site) as scene:
        for name in "ab":
            await scene.join_server(name, ports[name])
        await scene.runs("a", "b")
        view = lb_config(site).peer_cache_file
        await eventually_async(lambda: len(read_peer_cache(view)) == 2)
        async with trio.open_nursery() as nursery:
            lone = agent_config("lb-2", {"role": "lb"})
            config = msgspec.structs.replace(lone, retry_join=seeds(read_peer_cache(view), ()))
            agent = await nursery.start(partial(service.run, config, handle_signals=False))
            await eventually_async(lambda: {"a", "b"} <= {m.name for m in agent.driver.node.members()})
            nursery.cancel_scope.cancel()


async def test_leave_of_a_second_agent_with_the_same_name_drains_no_server(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    async with web_servers("a", "b", "other") as ports, balancing(site) as scene:
        for name in "ab":
            await scene.join_server(name, ports[name])
        await scene.runs("a", "b")
        second = await scene.join_server("a", ports["other"])
        await eventually_async(lambda: "two agents use the same name" in caplog.text)
        second.request_leave()
        await decide_after(scene, 4.0)
        assert scene.servers() == ["a", "b"]
    drained = [r.server for r in caplog.records if getattr(r, "state", "") == "drain"]
    assert "web/a" not in drained
