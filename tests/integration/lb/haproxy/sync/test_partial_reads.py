"""A change asks a real HAProxy only about its own backend, and external changes are still noticed."""

import msgspec
import pytest
import trio

from lb.haproxy.api.command_socket import CommandSocket
from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.config.parsed_config import parse_config
from lb.policy.plan import PlanConfig, Registration, make_plan
from lb.policy.view import ServerName
from tests.integration.lb.haproxy.sync.applier_harness import QUICK, applying, desired, sync_target
from tests.integration.lb.haproxy.sync.external_changes_harness import command, reload_by_hand
from tests.integration.lb.haproxy.sync.runtime_update_harness import start
from tests.support.real_haproxy import HOST, HAProxySite
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]
OTHER = ServerName("api", "other")


def content(site: HAProxySite, *ports: int) -> bytes:
    """Return a file with the server `OTHER`, and with a server at each of `ports` in the backend web."""
    servers = [Registration("web", f"web-{port}", HOST, port, 100) for port in ports]
    servers.append(Registration(OTHER.backend, OTHER.server, HOST, 1, 100))
    return site.renderer.render(make_plan(servers, PlanConfig(backends=("web", "api"))).plan)


async def test_new_server_is_added_with_the_third_request_and_no_other_backend_is_read(
    site: HAProxySite, monkeypatch: pytest.MonkeyPatch
) -> None:
    sent: list[str] = []
    ask = CommandSocket.ask

    async def recording_ask(socket: CommandSocket, line: str, *timeout: float | None) -> str:
        sent.append(line)
        return await ask(socket, line, *timeout)

    async with site.running(content(site, 1)):
        target = sync_target(site)
        await target.running.trust.record_start(await site.haproxy.runtime.identity(), content(site, 1))
        await target.admin_states.reconcile()
        monkeypatch.setattr(CommandSocket, "ask", recording_ask)
        observed = await target.observe(parse_config(content(site, 1, 2)), QUICK, is_full=False)
        assert await target.updater.perform(observed.update)
        assert (
            await target.observe(parse_config(content(site, 1, 2)), QUICK, is_full=False)
        ).mismatch is None
        assert sent[2].startswith("add server web/web-2 ")
        tables = [each for line in sent for each in line.split(";") if each.startswith("show servers")]
        assert tables == ["show servers state web"] * 2


async def test_external_change_of_another_backend_is_noticed_while_servers_keep_changing(
    site: HAProxySite,
) -> None:
    settings = msgspec.structs.replace(QUICK, reconcile_interval=0.3)
    async with site.running(content(site, 1)), applying(site, settings) as applier:
        await start(site, applier, content(site, 1))
        await command(site, f"set server {OTHER} addr {HOST} port 9")
        for port in range(2, 200):
            applier.want(desired(content(site, 1, port), "a server was replaced"))
            await applier.wait_for_round()
            if (await site.haproxy.observer.view()).servers[OTHER].address == f"{HOST}:1":
                break
        else:
            pytest.fail(f"{OTHER} was not restored")


async def test_drain_does_not_undo_a_maintenance_that_no_full_read_has_seen(site: HAProxySite) -> None:
    async with site.running(content(site, 1)):
        states = sync_target(site).admin_states
        await states.reconcile()
        await command(site, f"set server {OTHER} state maint")
        outdated = await site.haproxy.runtime.table(())
        assert outdated.states[OTHER] is AdminState.READY
        states.drain([OTHER])
        assert await states.reconcile_locked(outdated) == {}
        assert await states.set_by_operator() == {OTHER: AdminState.MAINT}


@pytest.mark.parametrize("cause", ["new worker", "unknown backend", "concurrent command"])
async def test_partial_read_does_not_reuse_a_table_that_may_be_outdated(
    site: HAProxySite, cause: str
) -> None:
    async with site.running(content(site, 1)):
        runtime = site.haproxy.runtime
        await runtime.table()
        if cause == "concurrent command":
            async with trio.open_nursery() as nursery:
                nursery.start_soon(runtime.table)
                await runtime.set_states([OTHER], AdminState.MAINT)
        else:
            if cause == "new worker":
                before = await runtime.identity()
                await reload_by_hand(site)
                await eventually_async(lambda: _is_replaced(site, before))
            await command(site, f"set server {OTHER} state maint")
        table = await runtime.table(["missing" if cause == "unknown backend" else "web"])
        assert table.not_ready == {OTHER: AdminState.MAINT}
        assert table.addresses == (await runtime.table()).addresses


async def _is_replaced(site: HAProxySite, worker: object) -> bool:
    return await site.haproxy.identity() not in (None, worker)
