"""Old workers send their last requests only to servers that the current worker would choose."""

import pytest
import trio

from lb.haproxy.api.command_socket import CommandSocket
from lb.haproxy.api.old_worker_routing import NO_SERVER, reroute_commands
from tests.integration.lb.haproxy.custom_config import Client, configuration
from tests.support.real_haproxy import HAProxySite, web_servers
from tests.support.waiting import eventually_async
from tests.unit.lb.view.views import row, servers

UP, DRAIN, DOWN = (row(status) for status in ("UP", "DRAIN", "DOWN"))
BACKUP = row("UP", bck=1)


@pytest.mark.parametrize(
    ("old", "current", "targets"),
    [
        ((UP, UP), (UP, UP), set()),
        ((UP, UP), (DRAIN, UP), {"b"}),
        ((UP, UP), (DRAIN, DRAIN), set()),
        ((UP, UP), (row("UP", addr="10.0.0.9:80"), UP), {"b"}),
        ((UP, UP, UP), (DRAIN, UP, UP), {"b", "c"}),
        ((UP, UP, UP), (DRAIN, row("UP", weight=0), UP), {"c"}),
        ((UP, UP, UP), (DRAIN, row("UP", throttle=5), UP), {"c"}),
        ((UP, UP, BACKUP), (DRAIN, UP, BACKUP), {"b"}),
        ((UP, BACKUP), (DRAIN, BACKUP), {"b"}),
        ((UP, BACKUP), (DOWN, BACKUP), {NO_SERVER}),
    ],
)
def test_old_worker_is_routed_to_a_server_in_rotation(old, current, targets):
    tables = servers(*old), servers(*current)
    commands = {command for worker in range(6) for command in reroute_commands(tables[0], tables[1], worker)}
    assert commands == {f"set var proc.lb_use_web str({target})" for target in targets}


@pytest.mark.haproxy
@pytest.mark.trio
async def test_keep_alive_clients_reach_the_backup_only_while_it_is_in_use(site: HAProxySite) -> None:
    lines = {"sorry": "backup", "zero": "weight 0", "a": "", "b": ""}
    admin = CommandSocket(site.sockets.admin, 5.0)
    async with web_servers(*lines) as ports, site.running(configuration(site, ports, lines)):
        clients = [Client(site) for _ in range(4)]
        for client in clients:
            await client.get(keep_alive=True)
        old = await site.haproxy.identity()
        await site.haproxy.master.reload(trio.current_time() + 20)

        async def is_replaced() -> bool:
            return await site.haproxy.identity() not in (None, old)

        await eventually_async(is_replaced)
        for command, expected in (
            ("set server web/a state drain", {"b"}),
            ("set server web/b state drain", {"sorry"}),
            ("set server web/a state ready;set server web/b state ready", {"a", "b"}),
        ):
            await admin.ask(command)
            assert await site.haproxy.reroute_old_workers()
            assert await clients.pop().get() in expected
        await clients.pop().get()
