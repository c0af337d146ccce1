"""A balancer that is not HAProxy, driven inside somebody's own program."""

import pytest
import trio

import gossip
import lb
from tests.support.agents import free_block
from tests.support.waiting import eventually_async


class Table:
    """A balancer in memory, which refuses its first plan."""

    def __init__(self) -> None:
        self.refused = 0
        self.servers: list[str] = []

    async def apply(self, plan: lb.Plan) -> None:
        if not self.refused:
            self.refused += 1
            raise OSError("not yet")
        self.servers = [server.member for server in plan.servers]

    async def drain(self, servers) -> None:
        pass

    async def healths(self):
        return {}


def config(name: str, address: str, *seeds: str, **tags: str) -> gossip.AgentConfig:
    return gossip.AgentConfig(
        node_name=name, bind=address, rpc_addr="", profile="local", tags=tags, retry_join=seeds
    )


@pytest.mark.trio
async def test_any_balancer_follows_the_members_and_a_refused_plan_is_tried_again() -> None:
    block, table = free_block(), Table()
    async with gossip.open_agent(config("lb", f"{block}.1")) as agent, trio.open_nursery() as nursery:
        observers = list(agent.driver.observers)
        nursery.start_soon(lb.run_balancer, agent, table)
        web = config("web", f"{block}.2", f"{block}.1", role="backend", port="80")
        own = config("own", f"{block}.3", f"{block}.1", role="backend", port="7946")
        async with gossip.open_agent(web):
            async with gossip.open_agent(own):
                await eventually_async(lambda: table.servers == ["own", "web"])
            await eventually_async(lambda: table.servers == ["web"])
        assert table.refused == 1
        nursery.cancel_scope.cancel()
    assert agent.driver.observers == observers  # the agent is as before
