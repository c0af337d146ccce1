"""The view names exactly the servers that a real HAProxy sends requests to."""

from collections.abc import Sequence

import pytest

from lb.haproxy.api.command_socket import CommandSocket
from tests.integration.lb.haproxy.custom_config import Client, configuration
from tests.support.real_haproxy import HAProxySite, web_servers

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

SERVERS = {"a": "", "b": "slowstart 1s", "zero": "weight 0", "spare": "backup", "last": "backup"}
STEPS = (
    "set weight web/a 1",
    "set weight web/a 0",
    "set server web/b state drain",
    "set weight web/spare 0",
    "set weight web/spare 1",
    "set server web/spare state maint",
    "set server web/last health down",
    "set weight web/zero 1",
)


@pytest.mark.parametrize("options", [(), ("option allbackups",)], ids=["first backup", "all backups"])
async def test_serving_servers_are_the_servers_that_receive_requests(
    site: HAProxySite, options: Sequence[str]
) -> None:
    admin = CommandSocket(site.sockets.admin, 5.0)
    async with web_servers(*SERVERS) as ports, site.running(configuration(site, ports, SERVERS, options)):
        for step in STEPS:
            assert not (await admin.ask(step)).strip()
            answered = {await Client(site).get() for _ in range(6)} - {None}
            view = await site.haproxy.observer.view()
            assert answered == {n.server for n, each in view.servers.items() if each.traffic.gets_requests}, (
                step
            )
