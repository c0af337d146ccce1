"""The requests on a hung server are aborted only once no retry can go back to that server."""

import pytest
import trio

from lb.haproxy.api.servers_state import AdminState
from lb.haproxy.failover.connections import KERNEL_TCP_TIMEOUT, abort_requests
from lb.policy.plan import Server
from tests.integration.lb.haproxy.custom_config import Client, configuration
from tests.support.real_haproxy import HOST, Gate, web_servers
from tests.support.waiting import eventually_async


@pytest.mark.haproxy
@pytest.mark.trio
@pytest.mark.parametrize(("state", "response"), [(AdminState.READY, "hung"), (AdminState.DRAIN, None)])
async def test_a_request_is_aborted_only_if_its_server_is_drained(site, state, response):
    gate, responses = Gate(), []

    async def request():
        try:
            responses.append(await Client(site).get())
        except ConnectionError:  # HAProxy 2.6 sends an error page, and later versions close the connection
            responses.append(None)

    async with (
        web_servers("hung", gate=gate) as ports,
        site.running(configuration(site, ports, {"hung": ""})),
    ):
        server = Server("hung", "hung", "web", HOST, ports["hung"], weight=1, id=1)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(request)
            await eventually_async(lambda: gate.requests)
            await site.haproxy.runtime.set_states([server.full_name], state)
            stalled_at = trio.current_time() - KERNEL_TCP_TIMEOUT
            await abort_requests(site.haproxy, {server: stalled_at}, use_kernel=False)
            gate.open()
    assert responses == [response]
