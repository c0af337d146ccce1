"""A long series of replaced containers needs at most one reload, also if HAProxy cannot delete any server."""

import pytest

from tests.integration.lb.haproxy.sync.external_changes_harness import command, reloads
from tests.integration.lb.run_harness import balancing
from tests.support.http_client import request_async
from tests.support.real_haproxy import HOST, web_servers
from tests.support.waiting import Retry, eventually_async

pytestmark = [pytest.mark.soak, pytest.mark.haproxy, pytest.mark.trio, pytest.mark.timeout(900)]

REPLACEMENTS, AT_ONCE = 500, 10


@pytest.mark.parametrize("keeps_servers", [False, True])
async def test_500_replaced_containers_reload_at_most_once(site, keeps_servers):
    containers = [f"c{number}" for number in range(AT_ONCE + REPLACEMENTS)]
    async with web_servers(*containers) as ports, balancing(site) as scene:
        await eventually_async(scene.haproxy.identity)
        host = await scene.join("host")

        async def run_only(running):
            host.tags.replace({"svc.web": " ".join(f"{HOST}:{ports[each]}" for each in running)})
            async for attempt in Retry():
                with attempt:
                    responses = [await request_async((HOST, site.port)) for _ in running]
                    assert {each.text.split()[-1] for each in responses} == set(running)
                    assert len(scene.servers()) == AT_ONCE

        await run_only(containers[:AT_ONCE])
        before = await reloads(site)
        if keeps_servers:  # this worker then deletes no server
            await command(site, "experimental-mode on;set var proc.lb_deleting_until int(0)")
        for first in range(AT_ONCE, len(containers), AT_ONCE):
            await run_only(containers[first : first + AT_ONCE])
        assert await reloads(site) - before == int(keeps_servers)
