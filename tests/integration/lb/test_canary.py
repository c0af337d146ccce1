"""A canary gets its share of real requests, and ``gossip weight`` changes that share without a reload."""

from collections import Counter
from functools import partial

import pytest
import trio

from tests.integration.lb.run_harness import balancing
from tests.integration.lb.user_config_harness import FLAGS, get, write
from tests.support.agents import OURS, agents
from tests.support.real_haproxy import HOST, HAProxySite, web_servers
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]


async def has_weights(site: HAProxySite, **wanted: int) -> None:
    """Wait until exactly these servers are in rotation, with these weights."""

    async def is_reached() -> bool:
        rows = (await site.haproxy.observer.view()).servers
        return {name.server: row.weight for name, row in rows.items() if row.status == "UP"} == wanted

    await eventually_async(is_reached, 30)


async def count_responses(site: HAProxySite, requests: int) -> Counter[str]:
    return Counter([(await get(site)).rpartition("\r\n\r\n")[2].strip() for _ in range(requests)])


@pytest.mark.system
async def test_a_canary_at_five_percent_gets_five_percent_of_the_requests(site, tmp_path):
    async with web_servers("a", "b", "canary") as ports, balancing(site) as scene:
        await scene.join("a", **{"svc.web": str(ports["a"])})
        await scene.join_server("b", ports["b"])
        await scene.runs("a", "b")
        with agents(tmp_path) as cluster:
            flags = (f"--join={scene.agent.driver.transport.address}", "--profile=local")
            service = f"--service=web={HOST}:{ports['canary']}@5%"
            canary = await trio.to_thread.run_sync(cluster.start, OURS, "canary", service, *flags)
            server = f"canary:{HOST}:{ports['canary']}"
            await has_weights(site, a=95, b=95, **{server: 10})

            counts = await count_responses(site, 2000)
            assert 60 <= counts["canary"] <= 140
            assert counts["a"] + counts["b"] + counts["canary"] == 2000

            worker = (await site.haproxy.master.processes()).worker
            await trio.to_thread.run_sync(partial(canary.run, "weight", "web", "50%"))
            await has_weights(site, a=100, b=100, **{server: 200})
            await trio.to_thread.run_sync(partial(canary.run, "weight", "web", "reset"))
            await has_weights(site, a=95, b=95, **{server: 10})
            assert (await site.haproxy.master.processes()).worker == worker


@pytest.mark.parametrize(("line", "default"), [("", 1), ("    default-server weight 20\n", 20)])
async def test_a_user_managed_file_has_weights_only_while_a_member_advertises_one(site, line, default):
    write(site, lambda text: text + line)
    async with web_servers("a", "b") as ports, balancing(site, **FLAGS) as scene:
        await scene.join_server("a", ports["a"])
        canary = await scene.join_server("b", ports["b"])
        await scene.runs("a", "b")
        await has_weights(site, a=default, b=default)
        worker, tags = (await site.haproxy.master.processes()).worker, canary.tags.own

        canary.set_tags(tags | {"weight.nodes": "5%"})
        await has_weights(site, a=95, b=5)
        canary.set_tags(tags | {"weight.nodes": "invalid"})
        await has_weights(site, a=default, b=default)
        assert (await site.haproxy.master.processes()).worker == worker
