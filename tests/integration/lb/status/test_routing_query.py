"""A load balancer offers its routes for comparison only if HAProxy is known to use them."""

import pytest

from gossip.drain.health_query import HEALTH, ROUTING
from gossip.serf.queries import QueryRequest
from tests.integration.lb.run_harness import balancing
from tests.integration.lb.user_config_harness import FLAGS, write
from tests.support.waiting import Retry, eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

QUERY = QueryRequest(name=HEALTH, payload=ROUTING, wants_acks=False, timeout=1.0)


async def routes_of(scene) -> bytes:
    """Repeat the query until it gets a response. A load balancer that is still starting ignores queries."""
    async for attempt in Retry():
        with attempt:
            responses = await scene.agent.queries.collect(QUERY, 1)
            assert responses
    return responses[0].payload


async def test_no_routes_are_offered_for_a_user_managed_file(site):
    write(site)
    async with balancing(site, **FLAGS) as scene:
        await scene.join_server("a", 1)
        await scene.runs("a")
        await eventually_async(lambda: scene.balancer._core.applier.running)
        assert await routes_of(scene) == b"null"


async def test_no_routes_are_offered_before_haproxy_has_responded(site):
    async with balancing(site, start_haproxy=False) as scene:
        assert await routes_of(scene) == b"null"
