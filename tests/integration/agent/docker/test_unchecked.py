"""The hold that keeps a new labelled container out of rotation belongs to that container alone."""

import pytest

from gossip.agent.unchecked import unchecked_targets, with_unchecked
from gossip.drain.name_suffixes import PENDING_SUFFIX, UNCHECKED_SUFFIX
from tests.integration.agent.docker.fake_engine import FakeEngine, serving
from tests.integration.agent.harness import running
from tests.support.waiting import eventually_async


@pytest.fixture(params=[UNCHECKED_SUFFIX, PENDING_SUFFIX])
def engine(tmp_path, request):
    engine = FakeEngine(tmp_path / "d")
    engine.add("old", 8000)
    engine.add("new", 8001)["Name"] += request.param
    return engine


@pytest.fixture
async def agent(engine):
    async with (
        serving(engine.serve, engine.path),
        running("a", "127.1.78.21", docker=True, docker_socket=engine.path) as agent,
    ):
        await eventually_async(lambda: is_announced(agent, 8001))
        yield agent


def is_announced(agent, port) -> bool:
    return any(f":{port}" in agent.driver.node.tags.get(tag, "") for tag in ("svc.web", "out.web"))


def held(agent) -> set[str]:
    return {target.endpoint for target in unchecked_targets(agent.driver.node.tags)}


async def start_container(engine, agent, port):
    engine.add("next", port)
    engine.emit("next", "start")
    await eventually_async(lambda: is_announced(agent, port))


async def test_hold_outlasts_the_changes_of_other_containers(engine, agent):
    assert held(agent) == {":8001"}
    await start_container(engine, agent, 8002)
    assert held(agent) == {":8001"}


async def test_next_container_at_the_address_does_not_inherit_the_hold(engine, agent):
    engine.containers["new"]["State"]["Running"] = False
    engine.emit("new", "die")
    await eventually_async(lambda: not is_announced(agent, 8001))
    await start_container(engine, agent, 8001)
    assert not held(agent)


async def test_admitted_container_is_not_held_again_although_it_has_not_been_renamed(engine, agent):
    agent.set_tags(with_unchecked(agent.driver.node.tags, ()))
    await start_container(engine, agent, 8002)
    assert not held(agent)
