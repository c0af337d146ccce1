"""The status explains SHARE for a backend whose clients stay on their servers."""

import pytest

from lb.cli.format_status import format_status, read_status
from tests.integration.lb.daemon.daemon_harness import request
from tests.integration.lb.run_harness import balancing
from tests.support.real_haproxy import web_servers
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]


async def test_share_counts_new_clients_once_the_backend_is_sticky(site) -> None:
    async def is_explained() -> bool:
        return "SHARE is the share of new clients" in format_status(read_status(await request(site)), 0)

    async with web_servers("a") as ports, balancing(site) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        assert not await is_explained()
        await scene.reload(backend={"web": {"sticky_cookie": "server"}})
        await eventually_async(is_explained)
