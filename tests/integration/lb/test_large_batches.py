"""The controller reads a large batch of events in chunks, and decides about it in a thread."""

import pytest
import trio

from gossip.serf.effects import MemberJoined
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.tags import encode_tags
from gossip.wire.messages import Alive
from lb import controller as controller_module
from lb.controller import EVENTS_PER_CHUNK, Controller, DecisionTrigger
from lb.embed import BalancerAdapter
from lb.policy.plan import Plan, PlanConfig
from lb.policy.server_set import SettleConfig
from lb.system.offload import MAX_INLINE_SERVERS
from tests.integration.agent.harness import running
from tests.integration.lb.log_events import logged
from tests.support.real_haproxy import HOST
from tests.support.waiting import TIMEOUT, eventually_async

MEMBERS = 10 * EVENTS_PER_CHUNK
PORTS = MAX_INLINE_SERVERS // MEMBERS + 1


class Sizes:
    """A load balancer that records how many servers each plan has."""

    def __init__(self) -> None:
        self.sizes: list[int] = []

    async def apply(self, plan: Plan) -> None:
        self.sizes.append(len(plan.servers))

    async def drain(self, servers) -> None:
        assert not servers

    async def healths(self):
        return {}


def joined(number: int) -> MemberJoined:
    tags = encode_tags({"svc.web": " ".join(str(8000 + port) for port in range(PORTS))})
    alive = Alive(1, f"host-{number}", bytes((10, 0, 0, number + 1)), 7946, tags, b"")
    return MemberJoined(SerfMember(alive, MemberStatus.ALIVE, 0, 0.0))


@pytest.mark.trio
@pytest.mark.parametrize("limit", [MEMBERS, 1], ids=["at the limit", "above the limit"])
async def test_large_batch_gives_one_plan_and_later_events_are_not_lost(
    monkeypatch, caplog, limit: int
) -> None:
    caplog.set_level("INFO", "lb")
    began = trio.current_time()
    monkeypatch.setattr(controller_module, "MAX_BACKLOG", limit)
    balancer = Sizes()
    controller = Controller(SettleConfig(quiet=0), PlanConfig(), BalancerAdapter(balancer), DecisionTrigger())
    async with running("lb", HOST) as agent, trio.open_nursery() as nursery:
        controller.observe([joined(number) for number in range(MEMBERS)], trio.current_time())
        assert len(controller._backlog) == limit
        nursery.start_soon(controller.run, agent)
        with trio.fail_after(TIMEOUT):
            while controller._evaluation is None:
                await trio.lowlevel.checkpoint()
        controller.observe([joined(MEMBERS)], trio.current_time())
        await eventually_async(lambda: len(balancer.sizes) == 2)
        assert balancer.sizes == [MEMBERS * PORTS, (MEMBERS + 1) * PORTS]
        nursery.cancel_scope.cancel()
    last_change = logged(caplog, "lb.state")[-1]
    assert last_change.state == controller.state
    assert 0 <= getattr(last_change, "for") <= trio.current_time() - began
