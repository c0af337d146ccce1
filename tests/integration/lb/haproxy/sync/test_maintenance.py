"""A held server goes into maintenance, and returns after a new health check. HAProxy is real."""

from contextlib import asynccontextmanager, suppress
from functools import partial

import pytest
import trio

from gossip.serf.members import MemberStatus
from lb.haproxy.api.show_servers import AdminState, parse_table
from lb.haproxy.balancer import HAProxyBalancer
from lb.haproxy.render.renderer import Renderer, default_template
from lb.policy.holds import HeldServers, WantedStates
from lb.policy.plan import MemberFact, PlanConfig, plan_members
from lb.policy.view import ServerName, Traffic
from tests.integration.lb.haproxy.sync.applier_harness import make_applier, sync_target
from tests.support.http_client import request_async
from tests.support.real_haproxy import HOST, Gate, web_servers
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

A = ServerName("web", "a")
STICKY = {
    "    balance {{ backend.balance }}\n": "    balance roundrobin\n    cookie SRV insert indirect nocache\n",
    "}} check\n": "}} check cookie {{ server.name }}\n",
}
HTTP_CHECK = {"timeout check {{ config.timeout_check }}": "timeout check 60s\n    option httpchk GET /"}
AGENT_RUNNING, AGENT_ENABLED = 0x01, 0x04


class HeldSite:
    """HAProxy with the servers a and b, of which a can be held."""

    def __init__(self, site, facts):
        self.site, self.target = site, sync_target(site)
        self.balancer = HAProxyBalancer(site.renderer, make_applier(self.target), self.target)
        self.plan = plan_members(facts, PlanConfig(allow_loopback=True)).plan

    async def hold(self, *, is_held=True):
        servers = frozenset(server for server in self.plan.servers if server.name == "a" and is_held)
        await self.balancer.drain(servers)
        await self.balancer.disable(HeldServers(servers))
        await self.target.admin_states.reconcile()

    async def view(self):
        return (await self.balancer.view()).servers[ServerName("web", "a")]

    async def has(self, traffic):
        return (await self.view()).traffic is traffic

    async def request(self, **headers):
        """Return the name of the server that responds, or the body of HAProxy's error page."""
        return (await request_async((HOST, self.site.port), headers=headers, method="POST")).body.strip()


@asynccontextmanager
async def held_site(site, changes, gate=None):
    """Yield a `HeldSite` whose template has these `changes`."""
    text = default_template()
    for before, after in changes.items():
        assert before in text
        text = text.replace(before, after)
    site.renderer = Renderer(site.render_config, text)
    async with web_servers("a", "b", gate=gate) as ports:
        facts = [MemberFact(n, MemberStatus.ALIVE, HOST, {"svc.web": str(port)}) for n, port in ports.items()]
        held = HeldSite(site, facts)
        await held.balancer.apply(held.plan)
        async with site.running(site.render(facts)):
            yield held


async def test_a_client_with_the_cookie_of_a_held_server_gets_another_server(site):
    async with held_site(site, STICKY) as held:
        assert {await held.request(Cookie="SRV=a") for _ in range(4)} == {b"a"}
        await held.hold()
        assert {await held.request(Cookie="SRV=a") for _ in range(4)} == {b"b"}


@pytest.mark.parametrize(("changes", "traffic"), [(STICKY, Traffic.MAINTENANCE), ({}, Traffic.DRAINED)])
async def test_a_leaving_server_is_disabled_only_if_its_backend_has_sessions(site, changes, traffic):
    async with held_site(site, changes) as held:
        leaving = frozenset(server for server in held.plan.servers if server.name == "a")
        await held.balancer.drain(leaving)
        await held.balancer.disable(HeldServers(leaving=leaving))
        await held.target.admin_states.reconcile()
        assert await held.has(traffic)
        assert {await held.request(Cookie="SRV=a") for _ in range(4)} == {b"b"}


async def test_a_held_server_that_leaves_the_plan_gets_no_sticky_clients_before_it_is_deleted(site):
    async with held_site(site, STICKY) as held:
        await held.hold()
        await held.balancer.apply(plan_members([], PlanConfig()).plan)
        await held.hold(is_held=False)
        assert await held.has(Traffic.MAINTENANCE)


async def test_a_hold_survives_a_restart_of_gossip_lb_until_its_member_is_known(site):
    async with held_site(site, STICKY) as held:
        await held.hold()
        restarted = sync_target(site).admin_states
        await restarted.reconcile()
        assert await held.has(Traffic.MAINTENANCE)
        restarted.want(WantedStates(undecided=frozenset({A})))
        await restarted.reconcile()
        assert await held.has(Traffic.MAINTENANCE)
        restarted.want(WantedStates())
        await restarted.reconcile()
        await eventually_async(partial(held.has, Traffic.ACTIVE))


async def test_a_server_is_down_after_its_hold_until_a_new_check_passes(site):
    # One successful check makes the server UP, so the checks get no response until the gate opens.
    gate = Gate(is_open=True)
    async with held_site(site, HTTP_CHECK, gate) as held:
        await eventually_async(lambda: gate.requests >= 4)
        gate.close()
        await held.hold()
        assert await held.has(Traffic.MAINTENANCE)
        await held.hold(is_held=False)
        assert await held.has(Traffic.DOWN)
        gate.open()
        await eventually_async(partial(held.has, Traffic.ACTIVE))
        assert await held.target.admin_states.set_by_operator() == {}


async def test_a_fallback_must_pass_a_check_although_its_backend_has_no_other_server(site):
    gate = Gate()
    async with held_site(site, HTTP_CHECK, gate) as held:
        await held.hold()
        await held.target.haproxy.runtime.set_states([ServerName("web", "b")], AdminState.MAINT)
        await held.balancer.drain(())
        await held.balancer.disable(HeldServers(fallbacks=frozenset(held.plan.servers)))
        await held.target.admin_states.reconcile()
        assert await held.has(Traffic.DOWN)
        gate.open()
        await eventually_async(partial(held.has, Traffic.ACTIVE))


async def test_maintenance_waits_for_a_request_that_it_would_abort(site):
    aborts = {"on-error fastinter": "on-marked-down shutdown-sessions"}
    gate = Gate()
    async with held_site(site, STICKY | aborts, gate) as held:

        async def request():
            assert await held.request(Cookie="SRV=a") == b"a"

        async def is_busy():
            return (await held.view()).requests

        async def is_in_maintenance():
            await held.target.admin_states.reconcile()
            return await held.has(Traffic.MAINTENANCE)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(request)
            await eventually_async(is_busy)
            await held.hold()
            await held.balancer.mark_down([ServerName("web", "a")])
            assert (await held.view()).is_disabling
            gate.open()
        await eventually_async(is_in_maintenance)


async def is_agent_check_stopped(held):
    await held.target.admin_states.reconcile()
    [fields] = [
        each
        for at, each in parse_table(await held.site.haproxy.runtime.servers_table()).items()
        if at.name.server == "a"
    ]
    return not int(fields["srv_agent_state"]) & (AGENT_ENABLED | AGENT_RUNNING) and await held.has(
        Traffic.MAINTENANCE
    )


async def test_an_agent_check_does_not_end_a_hold_and_resumes_afterwards(site):
    checks = []

    async def say_ready(stream):
        async with stream:
            checks.append(trio.current_time())
            with suppress(trio.BrokenResourceError):
                await stream.send_all(b"ready up\n")

    async with trio.open_nursery() as nursery:
        [listener] = await nursery.start(partial(trio.serve_tcp, say_ready, 0, host=HOST))
        agent = f" check agent-check agent-inter 50ms agent-port {listener.socket.getsockname()[1]}"
        only_a = "}} check{% if server.name == 'a' %}" + agent + "{% endif +%}\n"
        async with held_site(site, {"}} check\n": only_a}) as held:
            await eventually_async(lambda: checks)
            await held.hold()
            # An agent check that is already in progress may end the maintenance once.
            await eventually_async(partial(is_agent_check_stopped, held))
            await held.hold(is_held=False)
            checks.clear()
            await eventually_async(lambda: checks)
        nursery.cancel_scope.cancel()


async def test_a_hold_survives_a_reload_by_another_process_and_still_ends(site):
    async with held_site(site, {}) as held:
        await held.hold()
        before = await site.haproxy.identity()
        await site.haproxy.master.reload(trio.current_time() + 20)

        async def has_new_worker():
            return await site.haproxy.identity() not in (None, before)

        await eventually_async(has_new_worker)
        assert (await site.haproxy.runtime.table()).states[A] is AdminState.MAINT
        await held.hold(is_held=False)
        await eventually_async(partial(held.has, Traffic.ACTIVE))
