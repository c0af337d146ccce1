"""The agent's real `HoldKeeper` on a virtual clock: it ends or fails the holds of deploys that have died."""

from types import SimpleNamespace

import pytest
import trio

from gossip.agent.state.holds_file import restore_tags
from gossip.agent.tags import HoldKeeper
from gossip.drain.hold_watch import RESTART_GRACE, WATCH_INTERVAL
from gossip.drain.holds import Kind, Phase, holds_in, owner_event, with_holds
from tests.unit.deploy.virtual_host import WEB, hold

pytestmark = pytest.mark.trio


class TagsOnly:
    """An agent that has nothing but tags."""

    def __init__(self, nursery, path, *restored):
        self.driver = SimpleNamespace(node=SimpleNamespace(tags=with_holds(WEB, restored)))
        self.keeper = HoldKeeper(self.driver, self.set_tags, path)
        nursery.start_soon(self.keeper.run, self)

    def set_tags(self, tags):
        self.driver.node.tags = tags
        self.keeper.note()

    async def phases_after(self, seconds):
        await trio.sleep(seconds)
        return [each.phase for each in holds_in(self.driver.node.tags)]


@pytest.mark.parametrize(("phase", "remains"), [("draining", []), ("running", [Phase.FAILED])])
async def test_a_hold_lasts_as_long_as_its_deploy_is_connected(
    autojump_clock, nursery, tmp_path, phase, remains
):
    agent = TagsOnly(nursery, tmp_path / "holds" / "holds.json")
    agent.keeper.subscriptions[owner_event("x:v2")] = 1
    agent.set_tags(with_holds(WEB, [hold(phase, "x:v2")]))
    assert await agent.phases_after(2 * RESTART_GRACE) == [phase]
    agent.keeper.subscriptions.clear()
    assert await agent.phases_after(2 * WATCH_INTERVAL) == remains
    assert restore_tags(tmp_path / "holds" / "holds.json", WEB) == agent.driver.node.tags


async def test_after_a_restart_a_deploy_has_a_while_to_reconnect_and_a_drain_stays(autojump_clock, nursery):
    agent = TagsOnly(nursery, None, hold("running"), hold("running", "drain", kind=Kind.DRAIN, since=1))
    assert await agent.phases_after(RESTART_GRACE - 1) == [Phase.RUNNING, Phase.RUNNING]
    assert await agent.phases_after(2) == [Phase.FAILED, Phase.RUNNING]


async def test_a_deploy_that_has_reconnected_gets_no_further_grace(autojump_clock, nursery):
    agent = TagsOnly(nursery, None, hold("running"))
    agent.keeper.subscriptions[owner_event("other")] = 1
    assert await agent.phases_after(1) == [Phase.RUNNING]
    agent.keeper.subscriptions.clear()
    assert await agent.phases_after(1) == [Phase.FAILED]
