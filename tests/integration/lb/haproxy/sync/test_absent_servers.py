"""The server of a failed member leaves haproxy.cfg, and waits in the worker for the member's return."""

import pytest
import trio

from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.backend.traits import read_traits
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.parser import renew_digest
from lb.policy.holds import HeldServers, WantedStates, wanted_states
from lb.policy.view import ServerName
from tests.integration.lb.haproxy.sync.applier_harness import applying, desired, full_rounds, runs
from tests.integration.lb.haproxy.sync.external_changes_harness import command
from tests.support.http_client import request_async
from tests.support.real_haproxy import HOST, Gate, web_servers
from tests.support.waiting import Retry, eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]
B = ServerName("web", "b")


async def remove_b(site, applier, alone):
    """Remove the server b as the balancer does after a failure, and wait until it is in maintenance."""
    states = applier._target.admin_states
    states.want(WantedStates(kept=frozenset({B})))
    states.note_plan([B], parse_config(alone).addresses)
    applier.want(desired(alone, "b failed"))
    async for attempt in Retry():
        with attempt:
            assert site.config.read_bytes() == alone
            assert (await site.haproxy.runtime.table()).states[B] is AdminState.MAINT
    await full_rounds(applier)


@pytest.mark.parametrize("balance", ["roundrobin", "source"])
async def test_a_server_returns_with_the_operators_weight_and_without_a_reload(site, balance):
    async with web_servers("a", "b") as ports:
        contents = (site.content(each) for each in (ports, {"a": ports["a"]}))
        both, alone = (renew_digest(each.replace(b"roundrobin", balance.encode())) for each in contents)
        async with site.running(both), applying(site) as applier:
            applier.want(desired(both, "start"))
            await full_rounds(applier)
            worker = await site.haproxy.identity()
            await command(site, f"set server {B} weight 0")
            await remove_b(site, applier, alone)
            assert B not in (await site.haproxy.observer.view()).servers
            applier._target.admin_states.note_plan([], parse_config(both).addresses)
            applier.want(desired(both, "b arrived"))
            await runs(site, both)
            async for attempt in Retry():
                with attempt:
                    view = (await site.haproxy.observer.view()).servers[B]
                    assert (view.status, view.weight) == ("UP", 0)
            assert await site.haproxy.identity() == worker


@pytest.mark.parametrize(
    ("option", "state"), [("", AdminState.MAINT), ("on-marked-down shutdown-sessions", AdminState.DRAIN)]
)
async def test_a_busy_server_enters_maintenance_at_once_unless_that_aborts_its_request(site, option, state):
    async def request():
        assert (await request_async((HOST, site.port))).status == 200

    gate = Gate()
    async with web_servers("b", gate=gate) as ports, trio.open_nursery() as nursery:
        with_option = f"default-server {option} inter".encode()
        with_b = renew_digest(site.content(ports).replace(b"default-server inter", with_option))
        async with site.running(with_b), applying(site) as applier:
            applier.want(desired(with_b, "start"))
            await full_rounds(applier)
            nursery.start_soon(request)
            await eventually_async(lambda: gate.requests)
            states, held = (
                applier._target.admin_states,
                HeldServers(absent=frozenset(site.plan(ports).servers)),
            )
            states.want(wanted_states(held, lambda backend: read_traits(parse_config(with_b), backend)))
            states.note_plan([B], ())
            await states.reconcile()
            assert (await site.haproxy.runtime.table()).states[B] is state
            gate.open()
            await eventually_async(lambda: not nursery.child_tasks)
            await states.reconcile()
            assert (await site.haproxy.runtime.table()).states[B] is AdminState.MAINT


async def test_a_server_returns_before_haproxy_cfg_is_written(site):
    async with web_servers("a", "b") as ports:
        both, alone = site.content(ports), site.content({"a": ports["a"]})
        async with site.running(both), applying(site) as applier:
            applier.want(desired(both, "start"))
            await full_rounds(applier)
            await remove_b(site, applier, alone)
            target = applier._target
            target.admin_states.note_plan([], parse_config(both).addresses)
            config = parse_config(both)
            update = await target.updater.plan(config, await target.running.read_table(config, {"web"}))
            assert await target.updater.perform(update)
            assert B not in await target.running.retired_servers()


async def test_a_server_that_is_no_longer_kept_is_deleted_without_a_reload_also_after_a_restart(site):
    both, alone = site.content({"a": 1, "b": 2}), site.content({"a": 1})
    async with site.running(both):
        async with applying(site) as applier:
            applier.want(desired(both, "start"))
            await full_rounds(applier)
            worker = await site.haproxy.identity()
            await remove_b(site, applier, alone)
        async with applying(site) as applier:
            applier._target.admin_states.want(WantedStates())
            applier.want(desired(alone, "start"))
            await full_rounds(applier)
            async for attempt in Retry():
                with attempt:
                    assert B not in (await site.haproxy.runtime.table()).states
        assert await site.haproxy.identity() == worker
