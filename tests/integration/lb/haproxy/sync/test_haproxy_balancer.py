"""What the balancer requests for a plan, and what HAProxy says of its servers, also while it restarts."""

import os
import signal
import socket

import pytest

from gossip.serf.members import MemberStatus
from lb.haproxy.balancer import HAProxyBalancer
from lb.haproxy.render.renderer import Renderer
from lb.haproxy.sync.status import Blocker
from lb.policy.health import Health
from lb.policy.plan import MemberFact, Plan, PlanConfig, Registration, make_plan, plan_members
from tests.integration.lb.haproxy.sync.applier_harness import make_applier, sync_target
from tests.support.real_haproxy import HOST, HAProxySite, web_servers
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]


async def test_a_server_that_was_down_is_so_while_haproxy_restarts(site: HAProxySite) -> None:
    async with web_servers("up") as ports:
        refusing = socket.socket()  # nobody listens there, and nobody else gets its port
        refusing.bind((HOST, 0))
        ports |= {"gone": refusing.getsockname()[1]}
        facts = [
            MemberFact(name, MemberStatus.ALIVE, HOST, {"role": "backend", "port": str(port)})
            for name, port in ports.items()
        ]
        target = sync_target(site)
        balancer = HAProxyBalancer(site.renderer, make_applier(target), target)
        await balancer.apply(plan_members(facts, PlanConfig(allow_loopback=True)).plan)

        async def verdicts() -> dict[str, Health]:
            return {server.name: health for server, health in (await balancer.healths()).items()}

        async def are_known() -> bool:
            return await verdicts() == {"up": Health.UP, "gone": Health.REFUSED}

        async with site.running(site.render(facts)):
            await eventually_async(are_known)
            processes = await site.haproxy.master.processes()
            os.kill(processes.master, signal.SIGKILL)
            said = []

            async def is_back() -> bool:
                said.append((await verdicts())["gone"])
                found = await site.haproxy.processes()
                return found is not None and found.master != processes.master and await are_known()

            await eventually_async(is_back)
            assert set(said) == {Health.REFUSED}
        refusing.close()


@pytest.mark.parametrize(("former", "verdict"), [("up", Health.UNKNOWN), ("gone", Health.DOWN)])
async def test_a_server_that_haproxy_still_has_at_a_dead_place_is_down(
    site: HAProxySite, former: str, verdict: Health
) -> None:
    async with web_servers("up", "new") as ports:
        ports |= {"gone": 1}
        old, new = (
            [MemberFact("a", MemberStatus.ALIVE, HOST, {"role": "backend", "port": str(ports[name])})]
            for name in (former, "new")
        )
        target = sync_target(site)
        balancer = HAProxyBalancer(site.renderer, make_applier(target), target)
        await balancer.apply(plan_members(new, PlanConfig(allow_loopback=True)).plan)  # as if it were frozen

        async def is_said() -> bool:
            return list((await balancer.healths()).values()) == [verdict]

        async with site.running(site.render(old)):
            await eventually_async(is_said)


def plan_of(*names: str) -> Plan:
    servers = [Registration("web", name, HOST, port, 100) for port, name in enumerate(names, 1)]
    return make_plan(servers, PlanConfig()).plan


async def test_each_plan_is_requested_with_its_reason_and_drains_the_servers_that_it_lacks(site) -> None:
    target = sync_target(site)
    applier = make_applier(target)
    balancer = HAProxyBalancer(site.renderer, applier, target)
    for names, removed in (("ab", ""), ("a", "b"), ("ba", "")):
        plan = plan_of(*names).because(f"now {names}", 1.5)
        await balancer.apply(plan)
        assert applier.desired.content == balancer.config.content == balancer.preview(plan)
        assert applier.desired.reason.endswith(plan.reason)
        assert applier.desired.settled_in == 1.5
        assert balancer.servers == {each.full_name: each for each in plan.servers}
        assert {name.server for name in target.admin_states.drained} == set(removed)


async def test_renderer_that_loses_servers_is_rejected_until_it_is_replaced(site, caplog) -> None:
    target = sync_target(site)
    applier = make_applier(target)
    balancer = HAProxyBalancer(site.renderer, applier, target)
    await balancer.apply(plan_of("a"))
    before = applier.desired
    balancer.use_renderer(
        Renderer(site.render_config, "global\n    setenv LB_DIGEST {{ digest }}\nbackend web\n"),
        "changed",
        plan_of("a"),
    )
    assert (applier.desired, applier.status.blocker) == (before, Blocker.RENDER_FAILED)
    assert caplog.messages == ["cannot render a configuration: keeping the current one"]
    await balancer.prepare_renderer(site.renderer, plan_of("outdated"))
    balancer.use_renderer(site.renderer, "corrected", plan_of("b"))
    assert (applier.desired.content, applier.status.problem) == (site.renderer.render(plan_of("b")), "")
    assert applier.desired.reason.endswith("corrected")
