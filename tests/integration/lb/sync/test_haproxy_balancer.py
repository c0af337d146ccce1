"""What HAProxy says of its servers, also while it restarts."""

import os
import signal
import socket

import pytest

from gossip.serf.members import MemberStatus
from lb.haproxy.balancer import HAProxyBalancer
from lb.policy.health import Health
from lb.policy.plan import MemberFact, PlanConfig, plan_members
from tests.integration.lb.sync.applier_harness import make_applier, sync_target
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
