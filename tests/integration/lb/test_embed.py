"""A balancer that is not HAProxy, driven inside the user's own program."""

import sys

import pytest
import trio

import gossip
import lb
from lb.queries import release_history
from tests.integration.agent.harness import join, running
from tests.support.agents import free_block
from tests.support.real_haproxy import HOST, web_servers
from tests.support.waiting import eventually_async


class Table:
    """A balancer in memory, which refuses its first plan."""

    def __init__(self) -> None:
        self.refused = 0
        self.servers: list[str] = []
        self.drains: list[list[str]] = []

    async def apply(self, plan: lb.Plan) -> None:
        if not self.refused:
            self.refused += 1
            raise OSError("not yet")
        self.servers = [server.member for server in plan.servers]

    async def drain(self, servers) -> None:
        self.drains.append([server.member for server in servers])

    async def healths(self):
        return {}


def config(name: str, address: str, *seeds: str, **tags: str) -> gossip.AgentConfig:
    return gossip.AgentConfig(
        node_name=name, bind=address, rpc_addr="", profile="local", tags=tags, retry_join=seeds
    )


@pytest.mark.system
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


@pytest.mark.trio
async def test_a_deploy_waits_for_any_balancer() -> None:
    table = Table()
    table.refused = 1
    async with (
        web_servers("a", "b") as ports,
        running("lb", HOST) as agent,
        running("a", HOST, tags={"svc.web": str(ports["a"])}) as a,
        running("b", HOST, tags={"svc.web": str(ports["b"])}) as b,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(lb.run_balancer, agent, table)
        await eventually_async(lambda: agent.tags.own)
        await join(agent, a, b)
        await eventually_async(lambda: table.servers == ["a", "b"])
        command = [sys.executable, "-m", "gossip", "deploy", f"--rpc-addr={a.rpc_address}", "true"]
        done = await trio.run_process(command, capture_stderr=True)
        assert done.stderr.endswith(b"done: web deployed and in rotation at lb\n")
        assert (["a"] in table.drains, table.drains[-1]) == (True, [])
        nursery.cancel_scope.cancel()


class CheckedTable(Table):
    """A balancer in memory whose health checks fail for the members in `down`."""

    def __init__(self) -> None:
        super().__init__()
        self.plan = lb.Plan(())
        self.down: set[str] = set()

    async def apply(self, plan: lb.Plan) -> None:
        self.plan = plan

    async def healths(self):
        servers = self.plan.servers
        return {each: lb.Health.DOWN if each.member in self.down else lb.Health.UP for each in servers}


@pytest.mark.system
@pytest.mark.trio
async def test_any_balancer_does_not_blame_a_proven_release_for_a_later_outage(monkeypatch) -> None:
    table, history = CheckedTable(), release_history.ReleaseHistory()
    monkeypatch.setattr(release_history, "PROVING_TIME", 0.0)
    monkeypatch.setattr("lb.embed.ReleaseHistory", lambda: history)  # to see when the release is proven
    async with (
        web_servers("a", "b", "c") as ports,
        running("lb", HOST) as agent,
        running("a", HOST, tags={"svc.web": str(ports["a"]), "rel.web": "v1"}) as a,
        running("b", HOST, tags={"svc.web": str(ports["b"]), "rel.web": "v1"}) as b,
        running("c", HOST, tags={"svc.web": str(ports["c"]), "rel.web": "v2"}) as c,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(lb.run_balancer, agent, table)
        await eventually_async(lambda: agent.tags.own)
        await join(agent, a, b)
        await eventually_async(lambda: history.record(("web", "a"), "v1").is_proven)
        await join(agent, c)
        table.down = {"a"}
        deploy = [sys.executable, "-m", "gossip", "deploy", f"--rpc-addr={c.rpc_address}", "--release=v1"]
        done = await trio.run_process([*deploy, "true"], capture_stderr=True, check=False)
        assert done.returncode == 0, done.stderr.decode()
        nursery.cancel_scope.cancel()
