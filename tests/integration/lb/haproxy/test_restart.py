"""A restart of gossip-lb does not undrain a server, even for a moment."""

import pytest
import trio

from gossip.serf.members import MemberStatus
from lb.controller import Controller, DecisionTrigger
from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.balancer import HAProxyBalancer
from lb.policy.plan import MemberFact, PlanConfig, read_registrations
from lb.policy.server_set import SettleConfig
from lb.policy.view import ServerName
from tests.integration.agent.harness import running
from tests.integration.lb.haproxy.sync.applier_harness import make_applier, sync_target
from tests.support.real_haproxy import HOST, HAProxySite, web_servers
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]
A = ServerName("web", "a")


async def test_drain_lasts_until_and_through_the_first_decision(site: HAProxySite) -> None:
    async def are_checked() -> bool:
        return all(each.health.is_up for each in (await site.haproxy.observer.view()).servers.values())

    async with (
        web_servers("a", "b") as ports,
        site.running(site.content(ports)),
        running("lb", HOST) as agent,
    ):
        await eventually_async(are_checked)
        previous_run = sync_target(site).admin_states
        previous_run.drain({A})
        assert await previous_run.reconcile() == {A: AdminState.DRAIN}

        target, config = sync_target(site), PlanConfig(allow_loopback=True)
        balancer = HAProxyBalancer(site.renderer, make_applier(target), target)
        assert await target.admin_states.reconcile() == {}

        controller = Controller(SettleConfig(), config, balancer, DecisionTrigger())
        tags = {name: {"role": "backend", "port": str(port)} for name, port in ports.items()}
        facts = [MemberFact(name, MemberStatus.ALIVE, HOST, each) for name, each in tags.items()]
        controller.start_from([read_registrations(f, config)[0][0] for f in facts], is_replacing=False)
        controller.drain({"a": 0})
        async with trio.open_nursery() as nursery:
            nursery.start_soon(controller.run, agent)
            await controller._trigger._completed.wait()
            drained = target.admin_states.drained
            nursery.cancel_scope.cancel()
        assert drained == {A}
