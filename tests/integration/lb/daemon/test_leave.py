"""A load balancer that leaves first finishes the drains for which other members wait."""

import pytest
import trio
from msgspec.structs import replace

from gossip.drain.protocol import DRAIN
from gossip.serf.members import MemberStatus
from gossip.serf.queries import QueryRequest
from lb.daemon.reloads import SettingsSource
from lb.settings.loader import DEFAULT_TAGS, Settings
from tests.integration.lb.daemon.daemon_harness import running
from tests.integration.lb.log_events import logged
from tests.integration.lb.run_harness import agent_config, is_served_by, lb_config
from tests.support.real_haproxy import web_servers
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]


async def test_load_balancer_responds_to_an_open_drain_before_it_leaves(site, caplog, monkeypatch):
    monkeypatch.setattr("lb.queries.leaves.SUCCESSOR_TIME", 600.0)  # the drain lasts as long as its query
    caplog.set_level("INFO")
    settings = Settings(replace(agent_config("lb", DEFAULT_TAGS), leave_timeout=600.0), lb_config(site))
    async with (
        web_servers("a") as ports,
        running(site, SettingsSource(lambda _: settings)) as scene,
        trio.open_nursery() as nursery,
    ):
        balancer, host = scene.agent, await scene.join_server("a", ports["a"])
        await scene.runs("a")
        await eventually_async(lambda: is_served_by(site, "a"))

        def leave_on_drain(query):
            if query.name == DRAIN:
                nursery.start_soon(balancer.leave)

        balancer.queries.respondents.append(leave_on_drain)
        request = QueryRequest(name=DRAIN, nodes=("lb",), wants_acks=False, timeout=2.0)
        host.queries.ask(request, lambda _: None)
        await eventually_async(lambda: host.driver.node.member("lb").status is MemberStatus.LEFT)
        assert [record.member for record in logged(caplog, "lb.drained")] == ["a"]
        nursery.cancel_scope.cancel()
